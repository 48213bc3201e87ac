# Builds the container image from source:
#
#   docker build --build-arg QUORATE_COMMIT="$(git rev-parse --short=10 HEAD)" -t quorate .
#
# The files are those of `packaging/release image`. Keep the settings of the last stage equal to those in packaging/image.
FROM docker.io/library/rust:1.100.1-bookworm AS build
# The commit that `quorate --version` reports.
ARG QUORATE_COMMIT
WORKDIR /src
COPY . .
RUN packaging/release image \
    && mkdir target/oci target/image \
    && tar -xf target/release-files/*-image.tar -C target/oci \
    && tar -xf "target/oci/$(sed 's/.*"Layers":\["\([^"]*\)".*/\1/' target/oci/manifest.json)" -C target/image --numeric-owner

FROM scratch
COPY --from=build /src/target/image/ /
USER 1000:1000
ENV PATH=/bin
WORKDIR /data
EXPOSE 2181 2888 3888 8080
VOLUME ["/data", "/datalog", "/logs"]
STOPSIGNAL SIGTERM
CMD ["zkServer.sh", "start-foreground"]
