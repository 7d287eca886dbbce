// The workload of transactions across accounts.

package histories

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// overdraft is how far a balance may fall below 0.
const overdraft = 1000

// bank is three accounts that pay each other. Its state is their balances.
type bank [3]string

func newBank(c *cluster, id string) object {
	var b bank
	for i := range b {
		b[i] = createAccount(c, fmt.Sprint(id, "-", i))
	}
	return b
}

// read gets all balances in one call, so it would see half a transfer.
func (b bank) read() operation {
	var names []string
	for _, account := range b {
		names = append(names, itemName(account, plainCollection, "balance"))
	}
	return operation{
		title: "get all", method: "ItemService/BatchGetItems", request: fields{"parent": realm, "names": names},
		model: func(s state) (state, string) { return s, fmt.Sprint(s[:len(b)]) },
		answer: func(r response) string {
			var balances [len(b)]int64
			for _, found := range r.Items {
				balances[slices.Index(names, found.Name)] = found.Value
			}
			return fmt.Sprint(balances)
		},
	}
}

func (b bank) change(int64) operation {
	order := rand.Perm(len(b))
	return b.transfer(order[0], order[1], 1+rand.Int64N(overdraft))
}

func (b bank) transfer(from, to int, amount int64) operation {
	part := func(account int, delta int64) fields {
		increment := fields{"delta": delta, "minimum": -overdraft}
		write := fields{"collection": plainCollection, "key": "balance", "increment": increment}
		return fields{"name": b[account], "writes": []fields{write}}
	}
	return operation{
		title: fmt.Sprint("move ", amount, " from ", from, " to ", to), method: "ItemService/Transact",
		// The credit comes first, so a refusal of the debit must discard it.
		request: fields{"parent": realm, "parts": []fields{part(to, amount), part(from, -amount)}},
		model: func(s state) (state, string) {
			if s[from]-amount < -overdraft {
				return s, "COUNTER_OUT_OF_BOUNDS"
			}
			s[from] -= amount
			s[to] += amount
			return s, fmt.Sprint([]int64{s[to], s[from]})
		},
		answer: func(r response) string { return fmt.Sprint(r.Counters) },
	}
}
