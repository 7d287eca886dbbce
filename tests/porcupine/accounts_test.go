// The workload of an account's own fields.

package histories

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
)

func email(id string) fields {
	return fields{"kind": "IDENTIFIER_KIND_EMAIL", "value": id + "@example.com"}
}

// createAccount returns the name of the new account.
func createAccount(c *cluster, id string) string {
	c.prepare("AccountService/CreateAccount",
		fields{"parent": realm, "accountId": id, "account": fields{"identifiers": []fields{email(id)}}})
	return realm + "/accounts/" + id
}

// account has a number as its display name. Its state is {that number, count of updates}.
type account struct {
	id, name string
	seen     atomic.Pointer[version]
}

func newAccount(c *cluster, id string) object {
	return &account{id: id, name: createAccount(c, id)}
}

func revision(s state) int64 { return 1 + s[1] }

func (a *account) read() operation {
	op := operation{
		title: "get", method: "AccountService/GetAccount", request: fields{"name": a.name},
		model: func(s state) (state, string) { return s, fmt.Sprint(s[0], " at revision ", revision(s)) },
		answer: func(r response) string {
			a.seen.Store(&version{r.Account.DisplayName, r.Account.Etag})
			return fmt.Sprint(r.Account.DisplayName, " at revision ", r.Account.Revision)
		},
	}
	if rand.IntN(2) == 0 {
		op.title, op.method = "look up", "AccountService/LookupAccount"
		op.request = fields{"parent": realm, "identifier": email(a.id)}
	}
	return op
}

func (a *account) change(number int64) operation {
	seen := a.seen.Load()
	hasEtag := seen != nil && rand.IntN(2) == 0
	op := operation{
		title: fmt.Sprint("set ", number), method: "AccountService/UpdateAccount",
		request: fields{
			"account":    fields{"name": a.name, "displayName": fmt.Sprint(number)},
			"updateMask": "displayName",
		},
		model: func(s state) (state, string) {
			if hasEtag && s[0] != seen.value {
				return s, "ETAG_MISMATCH"
			}
			next := state{number, s[1] + 1}
			return next, fmt.Sprint("revision ", revision(next))
		},
		answer: func(r response) string { return fmt.Sprint("revision ", r.Revision) },
	}
	if hasEtag {
		op.title += fmt.Sprint(" if ", seen.value)
		op.request["etag"] = seen.etag
	}
	return op
}
