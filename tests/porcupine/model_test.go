// Package histories lets Porcupine decide whether real nodes are linearizable.
//
// Clients call three processes with JSON over HTTP, while these are killed and frozen. They record
// when each operation began, when it ended, and its answer. Porcupine then searches for one order
// of the operations that explains all answers. No code is shared with Holdfast or its simulation.
package histories

import (
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// state is what the model knows of one object. Each workload says what the numbers mean.
type state [6]int64

// operation is a request, and what a store without replicas or concurrency would do with it.
type operation struct {
	title   string
	method  string
	request fields
	// model returns the next state, and the answer or the reason of the refusal.
	model func(state) (state, string)
	// answer puts a successful response into the words of the model.
	answer func(response) string
}

// object is data that no operation on another object touches. So its history is checked alone.
type object interface {
	read() operation
	// change draws a change. No other change of the object has this number, which is positive.
	change(number int64) operation
}

// workload is a kind of object.
type workload struct {
	name string
	// create makes an object whose state is all zeros.
	create func(c *cluster, id string) object
	// refusals must each occur in a run. Otherwise its clients did not compete.
	refusals []string
}

var workloads = []workload{
	{"item", newItem, []string{"ETAG_MISMATCH", "ITEM_EXISTS", "ITEM_NOT_FOUND"}},
	{"counter", newCounter, nil},
	{"realm-item", newRealmItem, []string{"ETAG_MISMATCH", "ITEM_EXISTS", "ITEM_NOT_FOUND"}},
	{"realm-counter", newRealmCounter, nil},
	{"account", newAccount, []string{"ETAG_MISMATCH"}},
	{"key", newUniqueKey, []string{"ITEM_KEY_UNAVAILABLE", "ITEM_NOT_FOUND"}},
	{"transfer", newBank, []string{"COUNTER_OUT_OF_BOUNDS"}},
	{"session", newPerson, []string{"SESSION_STAMP_OUTDATED", "SESSION_STAMP_MISSING", "STATE_FORBIDS"}},
}

const (
	// done is the answer of a change that returns nothing.
	done = "done"
	// unknown stands for the answer of a change whose client gave up.
	unknown = "unknown"
)

func isDone(response) string { return done }

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, output any) (bool, any) {
		after, answer := input.(operation).model(before.(state))
		return output == unknown || output == answer, after
	},
	DescribeOperation: func(input, output any) string {
		return fmt.Sprintf("%s: %s", input.(operation).title, output)
	},
}

// entry is an operation as a history has it.
//
// A change with an unknown outcome never ends, because it may take effect long after its client
// gave up. Porcupine may also order it after all others, which is the same as having no effect.
func entry(client int, op operation, began, ended int64, answer string) porcupine.Operation {
	if answer == unknown {
		ended = math.MaxInt64
	}
	return porcupine.Operation{ClientId: client, Input: op, Call: began, Return: ended, Output: answer}
}

// searchLimit ends a search without a verdict, which fails the test.
const searchLimit = 30 * time.Second

func verdict(history []porcupine.Operation) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(model, history, searchLimit)
}
