package unittest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
)

func leaked(started chan<- struct{}, stop <-chan struct{}) {
	close(started)
	<-stop
}

func TestFindSeesALeak(t *testing.T) {
	started, stop := make(chan struct{}), make(chan struct{})
	go leaked(started, stop)
	<-started
	require.ErrorContains(t, leaktest.Find(), "unittest.leaked")
	require.NoError(t, leaktest.Find("github.com/shoalmq/shoal/internal/tests/unittest.leaked"))
	close(stop)
	require.NoError(t, leaktest.Find())
}
