// Single calls with JSON over HTTP.

package histories

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"syscall"
	"time"
	"uuid"
)

const realm = "realms/default"

// fields is a message of a request.
type fields map[string]any

func (f fields) with(name string, value any) fields {
	more := maps.Clone(f)
	more[name] = value
	return more
}

func (f fields) withRequestID() fields {
	return f.with("requestId", uuid.NewV7().String())
}

type itemMessage struct {
	Name, Etag string
	Value      int64 `json:"json,string"`
}

// response has those fields of all responses that the tests read.
type response struct {
	Item      itemMessage
	Items     []itemMessage
	AccountID string
	Counters  []json.Number
	Account   struct {
		Etag        string
		DisplayName int64 `json:",string"`
		Revision    int64 `json:",string"`
	}
	Value    int64 `json:",string"`
	Revision int64 `json:",string"`
	Shards   []struct {
		Role string
		Term int64 `json:",string"`
	}
	SessionStamp string
	Credentials  []struct{ CredentialID, Etag string }
}

type errorMessage struct {
	Code    string
	Details []struct {
		Type  string
		Debug struct {
			Reason   string
			Metadata map[string]string
		}
	}
}

// outcome is what a client knows after one call.
type outcome int

const (
	succeeded outcome = iota
	// refused is a final answer, which the model must explain. It explains no internal error and
	// no malformed response.
	refused
	// notApplied means that this call had no effect. An earlier one with its request ID may have.
	notApplied
	uncertain
)

type result struct {
	outcome  outcome
	response response
	reason   string
}

// This transport uses no proxy, and never repeats a POST of which it has sent anything.
var web = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// call tries once. The node is not told the limit, so it carries on after the client has given up.
func call(address, method string, request fields, limit time.Duration) result {
	status, body, err := post("http://"+address+"/holdfast.v1."+method, request, limit)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return result{outcome: notApplied, reason: err.Error()}
	case err != nil:
		return result{outcome: uncertain, reason: err.Error()}
	case status != http.StatusOK:
		return failure(body)
	}
	var answer response
	if err := json.Unmarshal(body, &answer); err != nil {
		return result{outcome: refused, reason: fmt.Sprintf("%v in %s", err, body)}
	}
	return result{outcome: succeeded, response: answer}
}

func post(url string, message fields, limit time.Duration) (int, []byte, error) {
	text, err := json.Marshal(message)
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
	if err != nil {
		panic(err)
	}
	request.Header.Set("Content-Type", "application/json")
	answer, err := web.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	return answer.StatusCode, body, err
}

// failure reads an error by the rules of `Outcome` in errors.proto.
func failure(body []byte) result {
	var message errorMessage
	if err := json.Unmarshal(body, &message); err != nil {
		return result{outcome: refused, reason: fmt.Sprintf("%v in %s", err, body)}
	}
	for _, detail := range message.Details {
		if detail.Type != "google.rpc.ErrorInfo" {
			continue
		}
		reason, metadata := detail.Debug.Reason, detail.Debug.Metadata
		isPassing := message.Code == "unavailable" || message.Code == "deadline_exceeded" ||
			reason == "OVERLOADED" || reason == "CONTENTION"
		switch {
		case isPassing && metadata["this_call"] == "NOT_APPLIED":
			return result{outcome: notApplied, reason: reason}
		case isPassing:
			return result{outcome: uncertain, reason: reason}
		case metadata["outcome"] == "NOT_APPLIED" && reason != "INVALID_FIELD":
			return result{outcome: refused, reason: reason}
		}
	}
	return result{outcome: refused, reason: string(body)}
}
