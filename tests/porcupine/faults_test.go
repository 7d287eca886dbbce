// The run under faults. It waits for progress instead of fixed times, so a slow machine makes it
// longer, but not weaker.

package histories

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

type fault struct {
	name string
	// victims are counted from the leader, which is 0.
	victims    []int
	begin, end func(c *cluster, node int)
}

var faults = []fault{
	{"leader-killed", []int{0}, (*cluster).kill, (*cluster).start},
	{"leader-frozen", []int{0}, (*cluster).freeze, (*cluster).thaw},
	{"follower-killed", []int{1}, (*cluster).kill, (*cluster).start},
	{"follower-frozen", []int{2}, (*cluster).freeze, (*cluster).thaw},
	{"followers-frozen", []int{1, 2}, (*cluster).freeze, (*cluster).thaw},
	{"leader-frozen-again", []int{0}, (*cluster).freeze, (*cluster).thaw},
	{"all-killed", []int{0, 1, 2}, (*cluster).kill, (*cluster).start},
}

const (
	// progressMin is how many changes of each object must succeed before and after each fault, and
	// during one that leaves a majority. Each node must answer as many reads before and after it.
	progressMin = 12
	// operationsMin is for each workload. The other minimums are for the whole run.
	operationsMin = 700
	unknownMin    = 5
	resolvedMin   = 5
	electionsMin  = 4
)

func TestHistoriesUnderKillsAndFreezesAreLinearizable(t *testing.T) {
	c := startCluster(t)
	var all []*history
	elections := 0
	for _, f := range faults {
		// With new objects, the unknown outcomes of all faults do not add up in one search.
		histories := newHistories(c, f.name)
		if f.strike(c, histories) {
			elections++
		}
		all = append(all, histories...)
	}
	for _, h := range all {
		// A later fault must not have lost anything.
		for node := range nodeCount {
			h.mustRead(node, h.object.read())
		}
		h.expect(porcupine.Ok)
	}
	atLeast(t, electionsMin, elections, "faults with an election")
	checkCoverage(t, all)
}

// strike runs clients before, during and after the fault. It reports whether the term has risen.
func (f fault) strike(c *cluster, histories []*history) bool {
	ctx, stop := context.WithCancel(c.t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for _, h := range histories {
		h.startClients(ctx, &clients)
	}
	awaitProgress(c, "before "+f.name, histories, true)
	leader, before := c.leader()
	for _, victim := range f.victims {
		f.begin(c, (leader+victim)%nodeCount)
	}
	if len(f.victims) <= nodeCount/2 {
		awaitProgress(c, "during "+f.name, histories, false)
	}
	// The calls that wait at a frozen node are then younger than those changes.
	time.Sleep(callLimit * 3 / 2)
	for _, victim := range f.victims {
		f.end(c, (leader+victim)%nodeCount)
	}
	awaitProgress(c, "after "+f.name, histories, true)
	_, after := c.leader()
	return after > before
}

func awaitProgress(c *cluster, when string, histories []*history, allServe bool) {
	goals := map[*atomic.Int64]int64{}
	for _, h := range histories {
		goals[&h.changes] = h.changes.Load() + progressMin
		if allServe {
			for node := range nodeCount {
				goals[&h.reads[node]] = h.reads[node].Load() + progressMin
			}
		}
	}
	for count, goal := range goals {
		c.await("enough operations "+when, func() bool { return count.Load() >= goal })
	}
}

// checkCoverage fails a run in which too little has happened. An empty history is linearizable too.
func checkCoverage(t *testing.T, all []*history) {
	unknowns, resolved := 0, 0
	for _, w := range workloads {
		operations, answers := 0, map[any]int{}
		for _, h := range all {
			if h.workload == w.name {
				operations += len(h.entries)
				resolved += int(h.resolved.Load())
				for _, e := range h.entries {
					answers[e.Output]++
				}
			}
		}
		unknowns += answers[unknown]
		atLeast(t, operationsMin, operations-answers[unknown], w.name+": answered operations")
		for _, reason := range w.refusals {
			atLeast(t, 1, answers[reason], w.name+": "+reason)
		}
	}
	atLeast(t, unknownMin, unknowns, "outcomes that stayed unknown")
	atLeast(t, resolvedMin, resolved, "unknown outcomes that a retry resolved")
}

func atLeast(t *testing.T, least, count int, what string) {
	t.Helper()
	t.Logf("%6d %s", count, what)
	if count < least {
		t.Errorf("%s: the run needs at least %d", what, least)
	}
}
