-- The statements behind postgres.jsonl: PostgreSQL 15, Debezium 3.7.1 with pgoutput and default settings.
create extension hstore;
create table ranges (id int primary key, big bigint, f4 real, f8 float8, price numeric(30,2), free numeric, day date,
  clock time, ts timestamp, ts3 timestamp(3), tz timestamptz, raw bytea, doc jsonb, uid uuid, prices numeric(5,1)[]);
insert into ranges values
  (1, 9223372036854775807, 0.1, 0.30000000000000004, 1234567890123456789012345678.90, 1e-20, '5874897-12-31', '24:00',
   '9999-12-31 23:59:59.999999', '294276-12-31 23:59:59.999', '20000-01-01 00:00+02', '\x00ff', '{"a": [1]}',
   '00000000-0000-4000-8000-000000000001', '{1.5,null}'),
  (2, -9223372036854775808, -3.4e38, 5e-324, -0.01, 100, '4713-01-01 BC', '00:00:00.000001', '4713-01-01 00:00 BC',
   '1969-12-31 23:59:59.999', '0044-03-15 12:00+00 BC', '', '"a"', null, '{}');
insert into ranges (id, f8, day, ts, ts3, tz) values
  (3, 'infinity', 'infinity', 'infinity', 'infinity', 'infinity'),
  (4, '-infinity', '-infinity', '-infinity', '-infinity', '-infinity');
create table large (id int primary key, n int, body text, raw bytea, doc jsonb, pairs hstore, texts text[], ints int[],
  longs bigint[], uids uuid[], docs jsonb[], raws bytea[], days date[], floats float8[], pad text);
-- An inline padding column forces the other columns out of line.
alter table large alter pad set storage plain;
insert into large select 1, 1, t, t::bytea, to_jsonb(t), hstore('k', t), array[t], '{1,2,3,4}', '{1,2,3}', array[t::uuid],
  array[to_jsonb(t)], array[t::bytea], '{2020-01-01,2021-02-03,2024-05-06}', '{0.1,0.7}', repeat('x', 2100) from md5('a') t;
update large set n = 2;
delete from large;
