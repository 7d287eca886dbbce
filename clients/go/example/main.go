// Creates an account, and retries while the cluster is unavailable.
//
// Usage: go run ./example HOST:PORT,HOST:PORT,... EMAIL
//
// Set HOLDFAST_TLS_CA to use TLS, and HOLDFAST_TLS_CERT and HOLDFAST_TLS_KEY if the nodes require a
// client certificate.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
	"uuid"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Lets the channel avoid nodes that are draining.
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"holdfast.example/client"
	"holdfast.example/client/holdfastv1"
)

func security() (credentials.TransportCredentials, error) {
	if os.Getenv("HOLDFAST_TLS_CA") == "" {
		return insecure.NewCredentials(), nil
	}
	authorities, err := os.ReadFile(os.Getenv("HOLDFAST_TLS_CA"))
	if err != nil {
		return nil, err
	}
	// Every node's certificate contains this name.
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "node.holdfast.internal"}
	if !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, errors.New("HOLDFAST_TLS_CA has no certificate")
	}
	if file := os.Getenv("HOLDFAST_TLS_CERT"); file != "" {
		own, err := tls.LoadX509KeyPair(file, os.Getenv("HOLDFAST_TLS_KEY"))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return credentials.NewTLS(config), nil
}

// connect opens one channel to all nodes.
func connect(addresses []string) (*grpc.ClientConn, error) {
	transport, err := security()
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	return grpc.NewClient("nodes:///holdfast", grpc.WithResolvers(nodes), grpc.WithNoProxy(),
		grpc.WithTransportCredentials(transport), grpc.WithDefaultServiceConfig(client.ServiceConfig))
}

// explain returns the reason and the outcome of an error, and whether the same request may succeed.
func explain(err error) (reason, outcome string, mayPass bool) {
	failure := status.Convert(err)
	reason, outcome = failure.Message(), "UNKNOWN"
	mayPass = failure.Code() == codes.Unavailable || failure.Code() == codes.DeadlineExceeded
	for _, detail := range failure.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			reason, outcome = detail.Reason, detail.Metadata["outcome"]
		case *errdetails.RetryInfo:
			mayPass = true
		}
	}
	return reason, outcome, mayPass
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: example HOST:PORT,HOST:PORT,... EMAIL")
	}
	channel, err := connect(strings.Split(os.Args[1], ","))
	if err != nil {
		log.Fatal(err)
	}
	defer channel.Close()
	email := &holdfastv1.Identifier{Kind: holdfastv1.IdentifierKind_IDENTIFIER_KIND_EMAIL, Value: os.Args[2]}
	request := &holdfastv1.CreateAccountRequest{
		Parent:  "realms/default",
		Account: &holdfastv1.Account{Identifiers: []*holdfastv1.Identifier{email}},
		// One ID for all attempts, so that the change takes effect once.
		RequestId: uuid.NewV7().String(),
	}
	// The channel gives up after five attempts, which an election may outlast.
	for end := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		created, err := holdfastv1.NewAccountServiceClient(channel).CreateAccount(context.Background(), request)
		if err == nil {
			fmt.Println("created", created.Account.Name)
			return
		}
		if reason, outcome, mayPass := explain(err); !mayPass || time.Now().After(end) {
			log.Fatalf("%v: %s, %s", status.Code(err), reason, outcome)
		}
	}
}
