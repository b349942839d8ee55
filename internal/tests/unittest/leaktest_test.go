package leaktest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func leaked(started chan<- struct{}, stop <-chan struct{}) {
	close(started)
	<-stop
}

func TestFindSeesALeak(t *testing.T) {
	started, stop := make(chan struct{}), make(chan struct{})
	go leaked(started, stop)
	<-started
	require.ErrorContains(t, leaktest.Find(), "leaktest_test.leaked")
	require.NoError(t, leaktest.Find("github.com/shoalmq/shoal/internal/testkit/leaktest_test.leaked"))
	close(stop)
	require.NoError(t, leaktest.Find())
}
