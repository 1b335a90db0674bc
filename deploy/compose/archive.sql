-- The roles and the database of docs/runbooks/postgres.md. Postgres runs this once, on an empty volume.
\set owner `cat /etc/archive/archive_owner.password`
\set writer `cat /etc/archive/archive_writer.password`
\set reader `cat /etc/archive/archive_reader.password`
CREATE ROLE archive_owner LOGIN PASSWORD :'owner';
CREATE ROLE archive_writer LOGIN PASSWORD :'writer';
CREATE ROLE archive_reader LOGIN PASSWORD :'reader';
CREATE DATABASE consigner OWNER archive_owner;
REVOKE ALL ON DATABASE consigner FROM PUBLIC;
GRANT CONNECT ON DATABASE consigner TO archive_writer, archive_reader;
