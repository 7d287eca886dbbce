// The clients of one object, and what they record.

package histories

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// callLimit is shorter than an election, so that clients give up on a frozen node.
	callLimit = 400 * time.Millisecond
	// unknownMax is how many changes of an object are given up. Each can double Porcupine's work.
	// Further ones are repeated until they have an answer.
	unknownMax = 2
	// All clients begin a burst at the same moments. So they overlap, although a history is short.
	burstInterval = 100 * time.Millisecond
	burstLength   = 3
)

var origin = time.Now()

// now reads the monotonic clock that all clients share.
func now() int64 { return int64(time.Since(origin)) }

type history struct {
	cluster  *cluster
	workload string
	id       string
	object   object

	numbers, abandoned atomic.Int64
	// changes and reads count successful changes, and answered reads of each node.
	changes atomic.Int64
	reads   [nodeCount]atomic.Int64
	// resolved counts changes that got their answer after a call with an unknown outcome.
	resolved atomic.Int64

	lock    sync.Mutex
	entries []porcupine.Operation
}

// newHistories creates an object of each workload.
func newHistories(c *cluster, name string) (all []*history) {
	for _, w := range workloads {
		id := name + "-" + w.name
		all = append(all, &history{cluster: c, workload: w.name, id: id, object: w.create(c, id)})
	}
	return all
}

// startClients starts a reader and a writer at each node. A reader stays with its node, so a frozen
// leader wakes up to reads that began after its successor's writes.
func (h *history) startClients(ctx context.Context, clients *sync.WaitGroup) {
	inBursts := func(act func()) {
		for ctx.Err() == nil {
			time.Sleep(burstInterval - time.Since(origin)%burstInterval)
			for range burstLength {
				act()
			}
		}
	}
	for node := range nodeCount {
		w := writer{history: h, client: nodeCount + node, node: node}
		clients.Go(func() { inBursts(func() { h.read(node, h.object.read()) }) })
		clients.Go(func() { inBursts(w.change) })
	}
}

// read tries once. A read without an answer says nothing, so it is not recorded.
func (h *history) read(node int, op operation) (answer string, isAnswered bool) {
	began := now()
	got := call(h.cluster.nodes[node].client, op.method, op.request, callLimit)
	if got.outcome != succeeded && got.outcome != refused {
		return "", false
	}
	h.reads[node].Add(1)
	return h.record(node, op, began, got), true
}

func (h *history) mustRead(node int, op operation) (answer string) {
	h.cluster.await("a read of "+h.id, func() (isAnswered bool) {
		answer, isAnswered = h.read(node, op)
		return isAnswered
	})
	return answer
}

// writer moves to the next node when a call fails.
type writer struct {
	*history
	client, node int
}

// change records all calls with one request ID as one operation, which must take effect only once.
func (w *writer) change() {
	number := w.numbers.Add(1)
	op := w.object.change(number)
	request, began, mayBeApplied := op.request.withRequestID(), now(), false
	for time.Duration(now()-began) < patience {
		got := call(w.cluster.nodes[w.node].client, op.method, request, callLimit)
		if got.outcome == succeeded || got.outcome == refused {
			w.record(w.client, op, began, got)
			if got.outcome == succeeded {
				w.changes.Add(1)
			}
			if mayBeApplied {
				w.resolved.Add(1)
			}
			return
		}
		w.node = (w.node + 1) % nodeCount
		if mayBeApplied = mayBeApplied || got.outcome == uncertain; !mayBeApplied {
			// If the change takes effect after all, no operation explains it.
			return
		}
		if number%2 == 0 && w.abandoned.Add(1) <= unknownMax {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	w.record(w.client, op, began, result{outcome: uncertain})
	// This operation never ends, so the picture needs another line for the writer's later ones.
	w.client += nodeCount
}

func (h *history) record(client int, op operation, began int64, got result) string {
	ended, answer := now(), unknown
	switch got.outcome {
	case succeeded:
		answer = op.answer(got.response)
	case refused:
		answer = got.reason
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	h.entries = append(h.entries, entry(client, op, began, ended, answer))
	return answer
}

// expect fails the test after any other verdict, and keeps Porcupine's picture of the history.
func (h *history) expect(wanted porcupine.CheckResult) {
	c := h.cluster
	if got := verdict(h.entries); got != wanted {
		_, details := porcupine.CheckOperationsVerbose(model, h.entries, searchLimit)
		picture, err := os.CreateTemp("", "holdfast-"+h.id+"-*.html")
		c.must(err)
		c.t.Errorf("%s: the verdict is %s instead of %s; open %s", h.id, got, wanted, picture.Name())
		c.must(porcupine.Visualize(model, details, picture))
		c.must(picture.Close())
	}
}
