// The workload of a unique key.

package histories

import (
	"fmt"
	"math/rand/v2"
)

const keyedCollection = "cookies"

// uniqueKey is a key that two accounts compete for. Its state is {value, owner}.
type uniqueKey struct {
	key      string
	accounts [2]string
}

func newUniqueKey(c *cluster, id string) object {
	return uniqueKey{id, [2]string{createAccount(c, id+"-0"), createAccount(c, id+"-1")}}
}

func (k uniqueKey) expected(s state) string {
	if s[0] == 0 {
		return "ITEM_NOT_FOUND"
	}
	return fmt.Sprint(s[0], " of ", k.accounts[s[1]])
}

func valueAndOwner(r response) string {
	return fmt.Sprint(r.Item.Value, " of ", realm, "/accounts/", r.AccountID)
}

func (k uniqueKey) read() operation {
	return operation{
		title: "look up", method: "ItemService/LookupItem", answer: valueAndOwner,
		request: fields{"parent": realm, "collection": keyedCollection, "key": k.key},
		model:   func(s state) (state, string) { return s, k.expected(s) },
	}
}

func (k uniqueKey) change(number int64) operation {
	switch rand.IntN(4) {
	case 0:
		return k.take()
	case 1:
		return k.update(number)
	default:
		return k.put(rand.Int64N(2), number)
	}
}

func (k uniqueKey) put(owner, value int64) operation {
	return operation{
		title: fmt.Sprint("put ", value, " into ", owner), method: "ItemService/PutItem", answer: isDone,
		request: fields{"name": itemName(k.accounts[owner], keyedCollection, k.key), "json": fmt.Sprint(value)},
		model: func(s state) (state, string) {
			if s[0] != 0 && s[1] != owner {
				return s, "ITEM_KEY_UNAVAILABLE"
			}
			return state{value, owner}, done
		},
	}
}

func (k uniqueKey) byKey() fields {
	return fields{"name": itemName(noAccount, keyedCollection, k.key)}
}

func (k uniqueKey) take() operation {
	return operation{
		title: "take", method: "ItemService/TakeItem", request: k.byKey(), answer: valueAndOwner,
		model: func(s state) (state, string) { return state{}, k.expected(s) },
	}
}

func (k uniqueKey) update(value int64) operation {
	return operation{
		title: fmt.Sprint("update to ", value), method: "ItemService/UpdateItem", answer: isDone,
		request: k.byKey().with("json", fmt.Sprint(value)),
		model: func(s state) (state, string) {
			if s[0] == 0 {
				return s, "ITEM_NOT_FOUND"
			}
			return state{value, s[1]}, done
		},
	}
}
