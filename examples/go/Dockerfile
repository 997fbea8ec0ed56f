# Build the program first: CGO_ENABLED=0 GOOS=linux go build -o examples/go/greeter examples/go/main.go
FROM scratch
COPY greeter /greeter
USER 65532:65532
ENTRYPOINT ["/greeter"]
