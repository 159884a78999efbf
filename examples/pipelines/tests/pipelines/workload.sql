-- Random changes to the source tables, and the comparison of the target table with their join.
create extension hstore;

-- Cycles through the values and null.
create function pick(n int, variadic choices text[]) returns text return choices[n % (cardinality(choices) + 1)];
create function below(n int) returns int return floor(random() * n);
create function any_time() returns text return (timestamp '1900-01-01' + random() * interval '200 years')::text;
-- Too large and too random to stay in its row, so PostgreSQL moves it to the TOAST table.
create function large_text() returns text return (select string_agg(md5(random()::text), '') from generate_series(1, 90));

create function sample_order(id int, customer_id int, n int) returns orders
  return row(id, customer_id,
    pick(n, 't', 'f')::boolean,
    pick(n, '-32768', '32767')::smallint,
    pick(n, '-2147483648', '2147483647')::integer,
    pick(n, '-9223372036854775808', '9223372036854775807', (random() * 9e18)::bigint::text)::bigint,
    pick(n, '1e-45', '-3.4028235e38', 'NaN', 'infinity', '-infinity', random()::text)::real,
    pick(n, '5e-324', '1.7976931348623157e308', '-0', 'NaN', '-infinity', random()::text)::double precision,
    pick(n, '5e-324', '-1.7976931348623157e308', random()::text, exp(random() * 700)::text)::double precision,
    pick(n, '12.5', '-0.01', '0', repeat('9', 28) || '.99', (random() * 1e6)::text)::numeric(30,2),
    pick(n, '1e-1000', '-1e1000', '100', '0', random()::text)::numeric,
    pick(n, '92233720368547758.07', '-92233720368547758.07', '0.01')::money,
    pick(n, 'EUR', 'a', '')::char(3),
    pick(n, '', 'null', E'"\\\n\t\x01''', 'Zoë 注文 🛒')::varchar(40),
    pick(n, '', large_text())::text,
    pick(n, '', '\x00ff80', large_text())::bytea,
    pick(n, 'open', 'shipped')::order_status,
    pick(n, repeat('0', 32), repeat('f', 32), md5(random()::text))::uuid,
    pick(n, 'null', '{"b": 1,  "a": 1e400}', '"a"')::json,
    pick(n, 'null', '[0.10000000000000000001, {}]', to_json(large_text())::text)::jsonb,
    pick(n, '<a b="1">&amp;</a>')::xml,
    pick(n, '192.0.2.1/24', '2001:db8::1')::inet,
    pick(n, '4713-01-01 BC', '5874897-12-31', '1582-10-10', any_time())::date,
    pick(n, '4713-01-01 BC', '0001-12-31 BC', '5874897-12-31', 'infinity', '-infinity', any_time())::date,
    pick(n, '00:00', '23:59:59.999999', any_time())::time,
    pick(n, '00:00:00.000001', '24:00', any_time())::time,
    pick(n, '00:00+00', '23:59:59.999999+00')::timetz,
    pick(n, '4713-01-01 BC', '1969-12-31 23:59:59.999999', '294246-12-31 23:59:59.999999', any_time())::timestamp,
    pick(n, '4713-01-01 BC', '294276-12-31 23:59:59.999', 'infinity', '-infinity', any_time())::timestamp(3),
    pick(n, '4713-01-01 BC', '294276-12-31 23:59:59.999999+02', 'infinity', '-infinity', any_time())::timestamptz,
    pick(n, '178000000 years', '-178000000 years', '1 month -3 days 04:05:06.000007', '-1.5 s', '0')::interval,
    pick(n, 'empty', '[1,5)', '(,)')::int4range,
    pick(n, '{}', '{-2147483648,null}',
      array(select (random() * 2e9)::int from generate_series(1, 600))::text)::integer[],
    pick(n, '{}', '{"",null,"NULL","a,\"\\"}', array[large_text()]::text)::text[],
    pick(n, '{}', '{-9999.9,null,0}')::numeric(5,1)[],
    pick(n, '{}', '{2024-02-29,null,9999-12-31}')::date[]
  )::orders;

-- Adds every sample of every column, in rows that are never deleted.
create procedure add_samples(first_id int) language sql as $$
  insert into customers values (first_id, 'permanent', large_text());
  insert into orders select o.* from generate_series(0, 13) n, sample_order(first_id + n, first_id, n) o;
$$;

create procedure change(count int) language plpgsql as $$
declare
  o int;
  c int;
begin
  for i in 1..count loop
    o := below(120);
    c := below(20);
    case below(12)
      when 0, 1, 2, 3 then insert into orders select * from sample_order(o, c, below(420)) on conflict do nothing;
      when 4 then update orders set customer_id = nullif(c, 0) where id = o;
      when 5 then update orders set quantity = i, weight = random() where id = o;
      when 6 then update orders set note = pick(i, 'short', large_text()) where id = o;
      when 7 then delete from orders where id = o;
      when 8 then delete from customers where id = c;
      else insert into customers values (c, md5(random()::text), pick(i, 'short', large_text()))
        on conflict (id) do update set name = excluded.name;
    end case;
    if below(3) = 0 then commit; end if;
  end loop;
end $$;

create view expected as
  select o.*, c.name as customer_name, c.terms as customer_terms from orders o join customers c on c.id = o.customer_id;

-- Compares the text of each column, which also tells 1.0 from 1.00, 0 from -0, and null from JSON's null.
create view differences as
  select id, key, left(e.value, 60) as expected, left(a.value, 60) as actual
  from (select id, key, value from expected r, each(hstore(r))) e
  full join (select id, key, value from order_details r, each(hstore(r))) a using (id, key)
  where e.value is distinct from a.value and (key = 'id' or e.id = a.id);
