package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// causes collects the errors that the library does not return, because it keeps trying. It is a
// hook and the logger of a client, and serves only the status.
type causes struct {
	log *slog.Logger
	// waiting counts the batches that are overdue. The library tells why it repeats a batch only in
	// its most detailed log, which costs too much at other times.
	waiting atomic.Int32

	mu        sync.Mutex
	connect   error // of the last connection that has failed
	connectAt time.Time
	retries   map[string]string // Kafka's last answer, by topic
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (c *causes) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.connect = err
	c.connectAt = time.Now()
}

// recently is longer than the library pauses between two attempts to connect.
const recently = 15 * time.Second

// errNoAnswer is the cause if no other one is known.
var errNoAnswer = errors.New("timeout: there is no answer")

// explain replaces an error that only says that the time is over by the likely cause.
func (c *causes) explain(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connect != nil && time.Since(c.connectAt) < recently {
		return c.connect
	}
	return errNoAnswer
}

// ofBatch returns why a batch for a topic is overdue.
func (c *causes) ofBatch(topic string) error {
	c.mu.Lock()
	answer := c.retries[topic]
	c.mu.Unlock()
	if answer != "" {
		return errors.New(answer)
	}
	return c.explain(context.DeadlineExceeded)
}

// forget is called when a batch that was overdue has its result.
func (c *causes) forget(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.retries, topic)
}

// Level implements kgo.Logger.
func (c *causes) Level() kgo.LogLevel {
	switch {
	case c.waiting.Load() > 0:
		return kgo.LogLevelDebug
	case c.log.Enabled(context.Background(), slog.LevelDebug):
		return kgo.LogLevelInfo
	}
	return kgo.LogLevelNone
}

// retried matches a topic in the library's summary of a response, such as
// "readings[0{12=>14}, 1{retrying@-1,5(NOT_ENOUGH_REPLICAS: Messages are rejected…)}]".
var retried = regexp.MustCompile(`([\w.-]+)\[[^\]]*?retrying@[-\d,]+\(([^}]*)\)\}`)

// Log implements kgo.Logger. The bridge logs its problems itself, so the messages of the library
// are only for a closer analysis.
func (c *causes) Log(level kgo.LogLevel, msg string, keyvals ...any) {
	if level <= kgo.LogLevelInfo {
		c.log.Debug("kafka client", "says", msg, "level", level.String(),
			"details", fmt.Sprint(keyvals...))
	}
	if msg != "produced" {
		return
	}
	matches := retried.FindAllStringSubmatch(fmt.Sprintln(keyvals...), -1)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, match := range matches {
		if c.retries == nil {
			c.retries = make(map[string]string)
		}
		c.retries[match[1]] = match[2]
	}
}
