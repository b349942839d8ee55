package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// causes collects the errors that the library does not return, because it keeps trying. It is a
// hook and the logger of a client, and serves only the status.
type causes struct {
	log *slog.Logger

	mu        sync.Mutex
	connect   error // of the last connection that has failed
	connectAt time.Time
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
	return c.lastConnect(errNoAnswer)
}

// errOverdue says what is known of a batch that the library keeps repeating.
var errOverdue = errors.New("a batch is overdue: Kafka does not answer, or asks to repeat it, " +
	"as it does with too few replicas in sync")

// ofBatch returns why a batch is overdue.
func (c *causes) ofBatch() error { return c.lastConnect(errOverdue) }

// lastConnect returns the error of a connection that has failed recently, or else otherwise.
func (c *causes) lastConnect(otherwise error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.connect != nil && time.Since(c.connectAt) < recently {
		return c.connect
	}
	return otherwise
}

// Level implements kgo.Logger.
func (c *causes) Level() kgo.LogLevel {
	if c.log.Enabled(context.Background(), slog.LevelDebug) {
		return kgo.LogLevelInfo
	}
	return kgo.LogLevelNone
}

// Log implements kgo.Logger. The bridge logs its problems itself, so the messages of the library
// are only for a closer analysis.
func (c *causes) Log(level kgo.LogLevel, msg string, keyvals ...any) {
	c.log.Debug("kafka client", "says", msg, "level", level.String(), "details", fmt.Sprint(keyvals...))
}
