# An image with only static binaries and CA certificates, which runs as an unprivileged user. In the root of the repository:
#
#   docker build -f examples/deploy/docker/Dockerfile -t shoal:0.11 .
#
# Clients that come through a published port are on another machine, so the server refuses them until it has
# a source of users. To admit everybody instead:
#
#   docker run -p 127.0.0.1:1883:1883 -e SHOAL_AUTH_ALLOW_ANONYMOUS=true shoal:0.11
#
# /shoal is a single broker or a node, and /shoalctl operates it.
# /usr/share/doc/shoal has the licence, the notices of all dependencies, and an SBOM.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /out/ ./cmd/shoal ./cmd/shoalctl && \
    mkdir -p /out/data
RUN go run ./packaging/notices -out /out/doc -version "$(/out/shoal -version | sed 's/^shoal //; s/,.*//')" \
    ./cmd/shoal ./cmd/shoalctl && \
    cp LICENSE /out/doc/

FROM scratch
# For TLS to Redis, Kafka, webhooks and sources of users.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build /out/doc /usr/share/doc/shoal
COPY --from=build /out/shoal /out/shoalctl /
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
WORKDIR /data
VOLUME /data
ENV SHOAL_DATA_DIR=/data
EXPOSE 1883 1882 8080 7946 7946/udp 8946 17946
STOPSIGNAL SIGTERM
ENTRYPOINT ["/shoal"]
