//go:build integration

package testservers

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Kafka can be started again after a kill.
func TestKafka(t *testing.T) {
	longtest.Only(t, "a real Kafka starts twice")
	began := time.Now()
	k := Kafka(t)
	t.Log("started in", time.Since(began))
	k.Kill()
	k.Start()
}
