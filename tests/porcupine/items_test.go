// The workloads of single items.

package histories

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
)

const (
	plainCollection = "things"
	realmCollection = "limits"
	noAccount       = realm + "/accounts/-"
)

func itemName(account, collection, key string) string {
	return account + "/collections/" + collection + "/items/" + key
}

func valueOfItem(r response) string { return fmt.Sprint(r.Item.Value) }

// version is what a read has seen. No value is written twice, so the model compares values where
// Holdfast compares etags.
type version struct {
	value int64
	etag  string
}

// getItem reads an item whose state is {value}. The value of an absent item is 0.
func getItem(name string) operation {
	return operation{
		title: "get", method: "ItemService/GetItem", request: fields{"name": name}, answer: valueOfItem,
		model: func(s state) (state, string) { return s, valueOrAbsent(s) },
	}
}

func valueOrAbsent(s state) string {
	if s[0] == 0 {
		return "ITEM_NOT_FOUND"
	}
	return fmt.Sprint(s[0])
}

// item is put, with and without conditions, and taken.
type item struct {
	name string
	seen atomic.Pointer[version]
}

func newItem(c *cluster, id string) object {
	return &item{name: itemName(createAccount(c, id), plainCollection, "item")}
}

func newRealmItem(_ *cluster, id string) object {
	return &item{name: itemName(noAccount, realmCollection, id)}
}

func (i *item) read() operation {
	op := getItem(i.name)
	op.answer = func(r response) string {
		i.seen.Store(&version{r.Item.Value, r.Item.Etag})
		return valueOfItem(r)
	}
	return op
}

func (i *item) change(number int64) operation {
	switch draw, seen := rand.IntN(5), i.seen.Load(); {
	case draw == 0:
		return i.take()
	case draw == 1:
		return i.putIfAbsent(number)
	case draw == 2 || seen == nil:
		return i.put(number)
	default:
		return i.replace(*seen, number)
	}
}

func (i *item) put(value int64) operation {
	return operation{
		title: fmt.Sprint("put ", value), method: "ItemService/PutItem", answer: isDone,
		request: fields{"name": i.name, "json": fmt.Sprint(value)},
		model:   func(state) (state, string) { return state{value}, done },
	}
}

func (i *item) putIfAbsent(value int64) operation {
	op := i.put(value)
	op.title += " if absent"
	op.request["ifAbsent"] = true
	op.model = func(s state) (state, string) {
		if s[0] != 0 {
			return s, "ITEM_EXISTS"
		}
		return state{value}, done
	}
	return op
}

func (i *item) replace(seen version, value int64) operation {
	op := i.put(value)
	op.title += fmt.Sprint(" if ", seen.value)
	op.request["etag"] = seen.etag
	op.model = func(s state) (state, string) {
		switch s[0] {
		case 0:
			return s, "ITEM_NOT_FOUND"
		case seen.value:
			return state{value}, done
		default:
			return s, "ETAG_MISMATCH"
		}
	}
	return op
}

func (i *item) take() operation {
	return operation{
		title: "take", method: "ItemService/TakeItem", request: fields{"name": i.name}, answer: valueOfItem,
		model: func(s state) (state, string) { return state{}, valueOrAbsent(s) },
	}
}

// counter only grows. So no later change hides one that was lost or applied twice.
type counter struct{ name string }

func newCounter(c *cluster, id string) object {
	return counter{itemName(createAccount(c, id), plainCollection, "counter")}
}

func newRealmCounter(_ *cluster, id string) object {
	return counter{itemName(noAccount, realmCollection, id)}
}

func (c counter) read() operation { return getItem(c.name) }

func (c counter) change(number int64) operation {
	return operation{
		title: fmt.Sprint("add ", number), method: "ItemService/IncrementItem",
		request: fields{"name": c.name, "delta": number},
		model:   func(s state) (state, string) { return state{s[0] + number}, fmt.Sprint(s[0] + number) },
		answer:  func(r response) string { return fmt.Sprint(r.Value) },
	}
}
