package inproc

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// openRequests finds the requests to which a message may be the reply.
//
// Without Correlation Data, only a function of the application can tell that, and calling it for
// each open request would cost time for all of them. But the topics of a request and of its reply
// usually both name the device. So these requests are also listed under each level of their topic,
// and a message is first offered to those that share its rarest level.
type openRequests map[requestKey]*requestList

// requestKey is Correlation Data or the level of a topic. The zero value stands for all requests
// without Correlation Data.
type requestKey struct {
	text    string
	isLevel bool
}

// requestList has requests, the oldest first, and some that have left. The elements of items are
// never changed, so a reader needs no lock for its copy of the slice.
type requestList struct {
	items []*request
	open  int
}

func keysOf(e *Expected) []requestKey {
	keys := []requestKey{{text: string(e.Correlation)}}
	if len(e.Correlation) > 0 {
		return keys
	}
	for level := range strings.SplitSeq(e.Topic, "/") {
		if key := (requestKey{level, true}); !slices.Contains(keys, key) && len(keys) <= maxLevels {
			keys = append(keys, key)
		}
	}
	return keys
}

// maxLevels is under how many levels of its topic a request is listed.
const maxLevels = 16

func (o openRequests) add(q *request) {
	for _, key := range q.keys {
		if o[key] == nil {
			o[key] = new(requestList)
		}
		o[key].items = append(o[key].items, q)
		o[key].open++
	}
}

// remove removes a request, unless it has left before.
func (o openRequests) remove(q *request) {
	if q.hasLeft {
		return
	}
	q.hasLeft = true
	for _, key := range q.keys {
		l := o[key]
		if l.open--; l.open == 0 {
			delete(o, key)
			continue
		}
		for l.items[0].hasLeft {
			l.items = l.items[1:]
		}
		if len(l.items) > 2*l.open {
			hasLeft := func(q *request) bool { return q.hasLeft }
			l.items = slices.DeleteFunc(slices.Clone(l.items), hasLeft)
		}
	}
}

// candidatesFor returns the requests to which a message is offered, in that order.
func (o openRequests) candidatesFor(m *engine.Message) (lists [3][]*request) {
	if data := m.Properties.CorrelationData; len(data) > 0 {
		if l := o[requestKey{text: string(data)}]; l != nil {
			lists[0] = l.items
		}
	}
	all := o[requestKey{}]
	if all == nil {
		return lists
	}
	rarest := all
	for level := range strings.SplitSeq(m.TopicName, "/") {
		if l := o[requestKey{level, true}]; l != nil && l.open < rarest.open {
			rarest = l
			lists[1] = l.items
		}
	}
	lists[2] = all.items
	return lists
}
