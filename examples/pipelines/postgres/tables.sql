create type order_status as enum ('open', 'shipped');

create table customers (id bigint primary key, name text not null, terms text);

create table orders (
  id bigint primary key,
  customer_id bigint,
  paid boolean,
  priority smallint,
  quantity integer,
  reference bigint,
  discount real,
  weight double precision,
  distance double precision,
  total numeric(30,2),
  rate numeric,
  fee money,
  currency char(3),
  title varchar(40),
  note text,
  signature bytea,
  status order_status,
  token uuid,
  request json,
  attributes jsonb,
  invoice xml,
  client inet,
  ordered_on date,
  due_on date,
  opens time,
  closes time,
  pickup timetz,
  created timestamp,
  expires timestamp(3),
  shipped timestamptz,
  warranty interval,
  sizes int4range,
  items integer[],
  tags text[],
  prices numeric(5,1)[],
  reminders date[]
);

-- The target. It can be in another database: see connection.url in sink.properties.
create table order_details (like orders, customer_name text, customer_terms text, primary key (id));
