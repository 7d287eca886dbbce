// Proofs that the judge rejects what it should, and nothing else.

package histories

import (
	"testing"

	"github.com/anishathalye/porcupine"
)

// A real node misses changes, and then answers reads that allow stale data.
func TestAStaleReadIsRejected(t *testing.T) {
	c := startCluster(t)
	histories := newHistories(c, "stale")
	leader, _ := c.leader()
	behind, other := (leader+1)%nodeCount, (leader+2)%nodeCount
	// An object can have several reads, and only the answers of the same one can be compared.
	reads, old := map[*history]operation{}, map[*history]string{}
	for _, h := range histories {
		reads[h] = h.object.read()
		old[h] = h.mustRead(behind, reads[h])
	}
	c.kill(behind)
	for _, h := range histories {
		// No change is given up, since it could explain the old answer.
		h.abandoned.Store(unknownMax)
		w := writer{history: h, client: nodeCount, node: leader}
		c.await("a change of "+h.id, func() bool {
			w.change()
			// The next change may need what another read returns, such as a stamp.
			h.mustRead(leader, h.object.read())
			return h.mustRead(leader, reads[h]) != old[h]
		})
		h.expect(porcupine.Ok)
	}
	c.kill(leader)
	c.kill(other)
	c.start(behind)
	for _, h := range histories {
		op := reads[h]
		op.request["consistency"] = fields{"stale": fields{}}
		if answer := h.mustRead(behind, op); answer != old[h] {
			t.Errorf("%s: the stale answer is %q instead of %q", h.id, answer, old[h])
		}
		h.expect(porcupine.Illegal)
	}
}

// step is an operation that begins after the client of the one before has stopped waiting.
type step struct {
	op     operation
	answer string
}

func expectOf(t *testing.T, wanted porcupine.CheckResult, what string, steps ...step) {
	t.Helper()
	var entries []porcupine.Operation
	for i, s := range steps {
		entries = append(entries, entry(i, s.op, int64(2*i), int64(2*i+1), s.answer))
	}
	if got := verdict(entries); got != wanted {
		t.Errorf("%s: the verdict is %s instead of %s", what, got, wanted)
	}
}

func TestAnUnknownChangeTakesEffectOnceOrNever(t *testing.T) {
	var c counter
	first, open := step{c.change(1), "1"}, step{c.change(10), unknown}
	read := func(answer string) step { return step{c.read(), answer} }
	expectOf(t, porcupine.Ok, "at once", first, open, read("11"))
	expectOf(t, porcupine.Ok, "never", first, open, read("1"))
	expectOf(t, porcupine.Ok, "late", first, open, read("1"), read("11"))
	expectOf(t, porcupine.Illegal, "before its call", first, read("11"), open)
	expectOf(t, porcupine.Illegal, "undone", first, open, read("11"), read("1"))
	expectOf(t, porcupine.Illegal, "twice", first, open, read("21"))
}

func TestBrokenConditionsAreRejected(t *testing.T) {
	var i item
	put, seen := step{i.put(1), done}, version{value: 1}
	replaced := step{i.replace(seen, 2), done}
	expectOf(t, porcupine.Ok, "one winner", put, replaced, step{i.replace(seen, 3), "ETAG_MISMATCH"})
	expectOf(t, porcupine.Illegal, "two winners", put, replaced, step{i.replace(seen, 3), done})
	expectOf(t, porcupine.Illegal, "a wrong refusal", put, step{i.replace(seen, 2), "ETAG_MISMATCH"})
	expectOf(t, porcupine.Illegal, "taken twice", put, step{i.take(), "1"}, step{i.take(), "1"})
	expectOf(t, porcupine.Illegal, "an unknown change against its condition",
		put, step{i.putIfAbsent(2), unknown}, step{i.read(), "2"})
}

func TestHalfATransferIsRejected(t *testing.T) {
	var b bank
	open := step{b.transfer(0, 1, 5), unknown}
	expectOf(t, porcupine.Ok, "all", open, step{b.read(), "[-5 5 0]"})
	expectOf(t, porcupine.Ok, "nothing", open, step{b.read(), "[0 0 0]"})
	expectOf(t, porcupine.Illegal, "half", open, step{b.read(), "[0 5 0]"})
}

func TestAKeyWithTwoOwnersIsRejected(t *testing.T) {
	k := uniqueKey{accounts: [2]string{"ada", "bob"}}
	first, second := step{k.put(0, 1), done}, step{k.put(1, 2), done}
	expectOf(t, porcupine.Ok, "one after the other", first, step{k.take(), "1 of ada"}, second)
	expectOf(t, porcupine.Illegal, "both", first, second)
	expectOf(t, porcupine.Illegal, "the wrong one", first, step{k.read(), "1 of bob"})
}

func TestASessionThatOutlivesItsEndIsRejected(t *testing.T) {
	var p person
	var seen loginRecord
	begun, gone := step{p.begin(seen, 0, 1), done}, step{p.lookUp(0), "ITEM_NOT_FOUND"}
	for _, op := range []operation{p.endSessions(), p.ban(2), p.newPassword(seen, 2)} {
		end := step{op, done}
		expectOf(t, porcupine.Ok, op.title, begun, end, gone)
		for _, after := range []step{
			{p.lookUp(0), "1 at revision 0"},
			{p.lookUp(0), "1 at revision 1"},
			{p.logIn(seen, 0, 3), done},
			{p.putWithoutStamp(0, 3), done},
			{p.extend(0, 3), done},
			{p.rotate(0, 3), done},
		} {
			expectOf(t, porcupine.Illegal, op.title+", then "+after.op.title, begun, end, after)
		}
	}
	ban, lift := step{p.ban(2), done}, step{p.lift(), done}
	expectOf(t, porcupine.Illegal, "back after a ban", begun, ban, lift, step{p.lookUp(0), "1 at revision 2"})
	expectOf(t, porcupine.Illegal, "a stamp from before a ban", ban, lift, begun)
	expectOf(t, porcupine.Ok, "a later stamp", ban, lift, step{p.begin(loginRecord{revision: 2}, 0, 1), done})
	expectOf(t, porcupine.Illegal, "rotated twice", begun, step{p.rotate(0, 2), done}, step{p.rotate(0, 3), done})
}

func TestASessionThatEndsWithoutACauseIsRejected(t *testing.T) {
	var p person
	var seen loginRecord
	first, second := step{p.begin(seen, 0, 1), done}, step{p.begin(seen, 1, 2), done}
	gone, outdated := step{p.lookUp(0), "ITEM_NOT_FOUND"}, step{p.begin(seen, 0, 4), "SESSION_STAMP_OUTDATED"}
	for _, op := range []operation{p.rehash(seen, 3), p.logOut(1)} {
		change := step{op, done}
		expectOf(t, porcupine.Ok, op.title, first, second, change, step{p.extend(0, 4), done}, second)
		expectOf(t, porcupine.Illegal, op.title+" ends it", first, second, change, gone)
		expectOf(t, porcupine.Illegal, op.title+" changes the stamp", first, second, change, outdated)
	}
}
