# The machine of the GitHub workflows. Debian 12, as for the packages, with the interpreters that the checks require.
FROM rust:1.100.1-bookworm
COPY --from=python:3.15-bookworm /usr/local /usr/local
COPY --from=node:26-bookworm /usr/local /usr/local
COPY --from=eclipse-temurin:25 /opt/java/openjdk /opt/java
ENV PATH=/opt/java/bin:$PATH
RUN ldconfig && git config --system safe.directory /source
WORKDIR /source
