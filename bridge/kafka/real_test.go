//go:build integration

package kafka_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

func TestContractReal(t *testing.T) {
	longtest.Only(t, "a real Kafka starts four times")
	t.Parallel()
	k := testservers.Kafka(t)
	t.Run("Limits", func(t *testing.T) { limits(t, []string{k.Addr()}) })
	t.Run("WithoutAcks", func(t *testing.T) {
		for i := range 10 {
			t.Run(strconv.Itoa(i), func(t *testing.T) {
				withoutAcks(t, []string{k.Addr()}, fmt.Sprint("without-acks-", i))
			})
		}
	})
	t.Run("Cluster", func(t *testing.T) {
		bridgetest.RunCluster(t, contract(t, []string{k.Addr()}, "out-cluster", "in-cluster"))
	})
	n := 0
	bridgetest.Run(t, func(t *testing.T) bridgetest.Far {
		n++
		far := contract(t, []string{k.Addr()}, fmt.Sprint("out-", n), fmt.Sprint("in-", n))
		far.Away = func(testing.TB) { k.Kill() }
		far.Back = func(testing.TB) { k.Start() }
		return far
	})
}
