// Package client has what the generated package holdfastv1 lacks: deadlines and retries.
package client

import _ "embed"

//go:generate buf generate
//go:generate cp ../../proto/holdfast/v1/service_config.json .

// ServiceConfig is for grpc.WithDefaultServiceConfig. It sets the deadline of each method, and
// repeats what is safe to repeat.
//
//go:embed service_config.json
var ServiceConfig string
