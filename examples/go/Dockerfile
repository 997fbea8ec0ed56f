FROM golang:1 AS build
COPY main.go /src/
RUN CGO_ENABLED=0 go build -o /greeter /src/main.go

# BusyBox has `sleep`, for the pod's preStop hook.
FROM busybox:1
COPY --from=build /greeter /greeter
USER 65532:65532
ENTRYPOINT ["/greeter"]
