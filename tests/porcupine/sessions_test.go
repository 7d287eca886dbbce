// The workload of sessions, which the store ends.

package histories

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
)

const sessionCollection = "sessions"

// The state of a person begins with the values of two sessions. An absent one has the value 0.
// A stamp and an etag are opaque, so the model compares the revisions at which they were read.
// It counts revisions from the one that added the password.
const (
	sessionCount = 2
	// The positions of the other numbers.
	revisionNow, revisionOfStamp, revisionOfHash, banned = 2, 3, 4, 5
	// firstRevision is that of an account that has just got its password.
	firstRevision = 2
)

// loginRecord is what a login service has read. It may be outdated when the service uses it.
type loginRecord struct {
	revision                  int64
	stamp, credentialID, etag string
}

// person is an account with a password, and two keys for its sessions.
type person struct {
	id, name string
	seen     atomic.Pointer[loginRecord]
}

func newPerson(c *cluster, id string) object {
	p := &person{id: id, name: createAccount(c, id)}
	c.prepare("CredentialService/AddCredential", fields{"name": p.name, "credential": password(0)})
	first := p.readStamp()
	first.answer(c.mustCall(first.method, first.request))
	return p
}

// password is an invented hash. Holdfast checks only its form.
func password(number int64) fields {
	text := base64.RawStdEncoding.EncodeToString(fmt.Appendf(nil, "%032d", number))
	return fields{"passwordHash": fields{"hash": "$argon2id$v=19$m=19456,t=2,p=1$" + text + "$" + text}}
}

func (p *person) key(session int) string { return fmt.Sprint(p.id, "-", session) }

func (p *person) item(session int) string { return itemName(p.name, sessionCollection, p.key(session)) }

func (p *person) read() operation {
	if draw := rand.IntN(sessionCount + 1); draw < sessionCount {
		return p.lookUp(draw)
	}
	return p.readStamp()
}

func (p *person) readStamp() operation {
	return operation{
		title: "read the stamp", method: "CredentialService/GetLoginRecord",
		request: fields{
			"name": p.name, "readMask": "revision", "credentialKinds": []string{"CREDENTIAL_KIND_PASSWORD_HASH"},
		},
		model: func(s state) (state, string) { return s, fmt.Sprint("revision ", s[revisionNow]) },
		answer: func(r response) string {
			revision := r.Account.Revision - firstRevision
			for _, hash := range r.Credentials {
				p.seen.Store(&loginRecord{revision, r.SessionStamp, hash.CredentialID, hash.Etag})
			}
			return fmt.Sprint("revision ", revision)
		},
	}
}

// lookUp also asks for the account's revision, which must be of the same moment.
func (p *person) lookUp(session int) operation {
	return operation{
		title: fmt.Sprint("look up ", session), method: "ItemService/LookupItem",
		request: fields{
			"parent": realm, "collection": sessionCollection, "key": p.key(session), "readMask": "revision",
		},
		model: func(s state) (state, string) {
			if s[session] == 0 {
				return s, "ITEM_NOT_FOUND"
			}
			return s, fmt.Sprint(s[session], " at revision ", s[revisionNow])
		},
		answer: func(r response) string {
			return fmt.Sprint(r.Item.Value, " at revision ", r.Account.Revision-firstRevision)
		},
	}
}

// change begins sessions and lifts bans most often, so that the other changes find live sessions.
func (p *person) change(number int64) operation {
	seen, session := *p.seen.Load(), rand.IntN(sessionCount)
	switch rand.IntN(22) {
	case 0:
		return p.endSessions()
	case 1:
		return p.newPassword(seen, number)
	case 2, 3:
		return p.rehash(seen, number)
	case 4:
		return p.ban(number)
	case 5, 6, 7, 8:
		return p.lift()
	case 9:
		return p.logOut(session)
	case 10, 11:
		return p.rotate(session, number)
	case 12:
		return p.extend(session, number)
	case 13:
		return p.putWithoutStamp(session, number)
	case 14, 15, 16, 17:
		return p.logIn(seen, session, number)
	default:
		return p.begin(seen, session, number)
	}
}

func (p *person) begin(seen loginRecord, session int, value int64) operation {
	return operation{
		title:  fmt.Sprint("begin ", session, " as ", value, " with the stamp of revision ", seen.revision),
		method: "ItemService/PutItem", answer: isDone,
		request: fields{"name": p.item(session), "json": fmt.Sprint(value), "sessionStamp": seen.stamp},
		model: func(s state) (state, string) {
			switch {
			case s[banned] != 0:
				return s, "STATE_FORBIDS"
			case seen.revision < s[revisionOfStamp]:
				return s, "SESSION_STAMP_OUTDATED"
			}
			s[session] = value
			return s, done
		},
	}
}

// logIn names no password, so only the stamp can stop a login that a new password has overtaken.
func (p *person) logIn(seen loginRecord, session int, value int64) operation {
	op := p.begin(seen, session, value)
	op.title, op.method = "log in and "+op.title, "CredentialService/CompleteLogin"
	op.request = fields{
		"name": p.name, "result": "LOGIN_RESULT_SUCCESS", "method": "password",
		"session": fields{
			"collection": sessionCollection, "key": p.key(session),
			"json": fmt.Sprint(value), "sessionStamp": seen.stamp,
		},
	}
	return op
}

// setIfLive is the model of a change that needs a live session.
func setIfLive(session int, value int64, refusal string) func(state) (state, string) {
	return func(s state) (state, string) {
		if s[session] == 0 {
			return s, refusal
		}
		s[session] = value
		return s, done
	}
}

func (p *person) putWithoutStamp(session int, value int64) operation {
	return operation{
		title: fmt.Sprint("put ", value, " into ", session), method: "ItemService/PutItem", answer: isDone,
		request: fields{"name": p.item(session), "json": fmt.Sprint(value)},
		model:   setIfLive(session, value, "SESSION_STAMP_MISSING"),
	}
}

// extend also changes the value, so that a lookup shows whether it took effect.
func (p *person) extend(session int, value int64) operation {
	name := itemName(noAccount, sessionCollection, p.key(session))
	return operation{
		title: fmt.Sprint("extend ", session, " as ", value), method: "ItemService/UpdateItem", answer: isDone,
		request: fields{"name": name, "json": fmt.Sprint(value), "ttl": "7200s"},
		model:   setIfLive(session, value, "ITEM_NOT_FOUND"),
	}
}

func (p *person) logOut(session int) operation {
	return operation{
		title: fmt.Sprint("log out of ", session), method: "ItemService/DeleteItem", answer: isDone,
		request: fields{"name": p.item(session)},
		model:   setIfLive(session, 0, "ITEM_NOT_FOUND"),
	}
}

func (p *person) rotate(from int, value int64) operation {
	to := (from + 1) % sessionCount
	return operation{
		title: fmt.Sprint("rotate ", from, " to ", to, " as ", value), method: "ItemService/Transact", answer: isDone,
		request: fields{"name": p.name, "writes": []fields{
			{"collection": sessionCollection, "key": p.key(from), "take": true},
			{"collection": sessionCollection, "key": p.key(to), "json": fmt.Sprint(value)},
		}},
		model: func(s state) (state, string) {
			if s[from] == 0 {
				return s, "ITEM_NOT_FOUND"
			}
			s[from], s[to] = 0, value
			return s, done
		},
	}
}

// revised is the state after a change of the account that its sessions survive.
func revised(s state) state {
	s[revisionNow]++
	return s
}

// ended is the state after a change of the account that ends its sessions.
func ended(s state) state {
	s = revised(s)
	s[revisionOfStamp] = s[revisionNow]
	clear(s[:sessionCount])
	return s
}

func (p *person) endSessions() operation {
	return operation{
		title: "end all", method: "LifecycleService/EndSessions", answer: isDone,
		request: fields{"name": p.name},
		model:   func(s state) (state, string) { return ended(s), done },
	}
}

// ban has a new case each time, so it also changes an account that is already banned.
func (p *person) ban(number int64) operation {
	return operation{
		title: "ban", method: "LifecycleService/AddRestriction", answer: isDone,
		request: fields{"name": p.name, "code": "fraud", "caseReference": fmt.Sprint(number)},
		model: func(s state) (state, string) {
			if s[banned] != 0 {
				return revised(s), done
			}
			s[banned] = 1
			return ended(s), done
		},
	}
}

func (p *person) lift() operation {
	return operation{
		title: "lift the ban", method: "LifecycleService/RemoveRestriction", answer: isDone,
		request: fields{"name": p.name, "code": "fraud"},
		model: func(s state) (state, string) {
			if s[banned] == 0 {
				return s, "RESTRICTION_NOT_FOUND"
			}
			s[banned] = 0
			return revised(s), done
		},
	}
}

func (p *person) newPassword(seen loginRecord, number int64) operation {
	return operation{
		title: "new password", method: "CredentialService/ReplaceCredential", answer: isDone,
		request: fields{"name": p.name, "credentialId": seen.credentialID, "credential": password(number)},
		model: func(s state) (state, string) {
			s = ended(s)
			s[revisionOfHash] = s[revisionNow]
			return s, done
		},
	}
}

func (p *person) rehash(seen loginRecord, number int64) operation {
	op := p.newPassword(seen, number)
	op.title = fmt.Sprint("rehash the password of revision ", seen.revision)
	op.request["samePassword"], op.request["etag"] = true, seen.etag
	op.model = func(s state) (state, string) {
		if seen.revision < s[revisionOfHash] {
			return s, "ETAG_MISMATCH"
		}
		s = revised(s)
		s[revisionOfHash] = s[revisionNow]
		return s, done
	}
	return op
}
