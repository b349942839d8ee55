package wiring

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// lagTime is how far a Feed may be behind before the status has a warning.
const lagTime = time.Minute

// onNode names this node in a sentence. It is "" without a cluster.
func onNode(b *engine.Broker) string {
	if node := b.NodeName(); node != "" {
		return " on node " + node
	}
	return ""
}

// forStatus returns a text of the application as one short line without
// secrets.
func forStatus(b *engine.Broker, text string) string {
	text = redact.Text(redact.For(b.Logger().Handler(), text))
	return fmt.Sprintf("%.500s", strings.Join(strings.Fields(text), " "))
}

// Describe adds the trouble of this node's consumers, and the queues that nobody reads.
func (s *Consumers) Describe(w *inspect.Wiring) {
	for _, c := range s.all() {
		c.describe(w)
	}
	for _, q := range s.b.NamedQueues() {
		if !q.Open && q.Messages > 0 && s.Get(q.Name) == nil {
			w.Warnings = append(w.Warnings, fmt.Sprintf("the subscription %s%s has %d messages, and "+
				"nothing reads them: subscribe with that name again, or delete them with shoalctl "+
				"consumers delete %s (in Go, Broker.DeleteConsumer)", q.Name, onNode(s.b), q.Messages,
				lettersName(q.Name)))
		}
	}
}

// Hangs reports whether the status says that the function has not returned on this node. It then
// need not say that the consumer is behind. c may be nil.
func (c *Consumer) Hangs() bool {
	if c == nil {
		return false
	}
	st := c.worker.Status()
	return st.Running() >= metrics.StallTime
}

func (c *Consumer) describe(w *inspect.Wiring) {
	st := c.worker.Status()
	handler := "the handler of the subscription " + c.Name + onNode(c.b)
	if c.Feed != nil {
		handler = "the stream's handler " + c.Name + onNode(c.b)
		w.Filters["the stream's handler "+c.Name] = c.Filters
		w.Readers[engine.ReservedPrefix+c.Name] = c.Feed.Reads()
		if problem := c.Feed.Problem(); problem != "" {
			w.Problems = append(w.Problems, handler+" "+forStatus(c.b, problem))
		}
		if lag := c.Feed.Lag(); lag >= lagTime && !c.Hangs() {
			w.Warnings = append(w.Warnings, fmt.Sprintf("%s is %v behind, and misses the messages that "+
				"the stream removes first", handler, lag.Round(time.Second)))
		}
	}
	if running := st.Running(); running >= metrics.StallTime {
		w.Problems = append(w.Problems, fmt.Sprintf("%s has not returned for %v from a message on "+
			"%.200q: restart the application there, and give the handler a time limit", handler,
			running.Round(time.Second), st.Topic))
	}
	if c.b.Cluster() == nil {
		return
	}
	if st.Err != nil && time.Since(st.FailedAt) < time.Minute {
		w.Warnings = append(w.Warnings, fmt.Sprintf("%s has failed in its last call: %s", handler,
			forStatus(c.b, st.Err.Error())))
	}
	if why := c.whyOrdered(); why != "" && slices.ContainsFunc(c.Filters, isShared) {
		w.Warnings = append(w.Warnings, fmt.Sprintf("the subscription %s runs on one node at a "+
			"time, because %s", c.Name, why))
	}
}

// Handlers describes the consumers for the metrics.
func (s *Consumers) Handlers() (list []metrics.Handler) {
	for _, c := range s.all() {
		st := c.worker.Status()
		letters := c.letters.describe()
		list = append(list, metrics.Handler{
			Name: c.Name, Running: st.Running(), Failures: st.Failures,
			Letters: metrics.Letters{
				Name: letters.Name, SetAside: letters.SetAside, Kept: letters.DeadLetters,
				Bytes: letters.DeadLetterBytes,
			},
		})
	}
	return list
}

// Queues is engine.Broker.NamedQueues without the locks of services, with the Lag of each Feed.
func (s *Consumers) Queues() []metrics.NamedQueue {
	list := slices.DeleteFunc(s.b.NamedQueues(), func(q metrics.NamedQueue) bool {
		return strings.HasSuffix(q.Name, naming.LockSuffix)
	})
	for i := range list {
		if c := s.Get(list[i].Name); c != nil && c.Feed != nil {
			list[i].OldestAge = max(list[i].OldestAge, c.Feed.Lag())
		}
	}
	return list
}

// asBridges describes the consumers that have dead letters on this node, or a Feed that is behind.
func (s *Consumers) asBridges() (list []inventory.Bridge) {
	for _, c := range s.all() {
		d := c.letters.describe()
		isBehind := c.Feed != nil && c.Feed.Lag() >= time.Second
		if isBehind {
			d.OldestAge = c.Feed.Lag()
		}
		if d.DeadLetters > 0 || d.Problem != "" || isBehind {
			list = append(list, d)
		}
	}
	return list
}
