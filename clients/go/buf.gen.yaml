version: v2
inputs:
  - directory: ../../proto
    paths: [../../proto/holdfast/v1]
plugins:
  - { local: [go, tool, protoc-gen-go], out: ., opt: module=holdfast.example/client }
  - { local: [go, tool, protoc-gen-go-grpc], out: ., opt: module=holdfast.example/client }
