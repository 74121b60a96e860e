# The context is the root of the repository.
FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -o /out/ ./cmd/mortarmqd ./cmd/mortarmq && mkdir /data

FROM scratch
COPY --from=build /out/ /bin/
COPY --from=build --chown=65534:65534 /data /data
USER 65534:65534
ENTRYPOINT ["/bin/mortarmqd"]
