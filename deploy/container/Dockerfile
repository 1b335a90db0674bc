# From the root of a checkout, with nothing but Docker:
#   docker build -f deploy/container/Dockerfile -t consigner:VERSION .
#   docker build -f deploy/container/Dockerfile --target dist --output target/dist .     the files of a release
# deploy/package writes the last stage as an archive, without Docker: make-image reads it from here.

# A binary built on Debian 12 needs glibc 2.34, which Ubuntu 22.04 and RHEL 9 have, too.
FROM rust:1.100.1-bookworm AS tools
# An upgrade would make the files depend on the day of the build.
RUN apt-get update && apt-get install -y --no-install-recommends --no-upgrade ca-certificates dpkg-dev git python3 xz-utils
# For deploy/reproduce, in a checkout that is mounted here and belongs to a user of the host.
RUN git config --system safe.directory '*'
WORKDIR /source

FROM tools AS build
COPY . .
ARG SOURCE_DATE_EPOCH
# For the version; the build does not see .git.
ARG CONSIGNER_COMMIT
RUN deploy/package --to /dist \
    && dpkg-deb --extract /dist/consigner_*.deb /package \
    && deploy/container/make-root /package/usr /image

FROM scratch AS dist
COPY --from=build /dist/ /

FROM scratch
LABEL org.opencontainers.image.title="Consigner" \
    org.opencontainers.image.description="A highly available remote signer for Ethereum validators" \
    org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /image/root/ /
# A new volume inherits this owner.
COPY --from=build --chown=10001:10001 /image/data/ /var/lib/
ENV CONSIGNER_CONFIG=/etc/consigner/consigner.yaml
USER 10001:10001
WORKDIR /var/lib/consigner
VOLUME /var/lib/consigner
EXPOSE 9000 9001 9002
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s CMD ["/usr/bin/consigner", "health"]
ENTRYPOINT ["/usr/bin/consigner"]
CMD ["run"]
