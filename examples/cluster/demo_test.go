package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
)

var binary = programtest.Binary{Name: "cluster", Main: func([]string) int {
	main()
	return 0
}}

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	programtest.Main(m, &binary)
}

// TestDemonstrationProgram runs the program as in the README. Its ports are fixed, so the test
// needs them to be free.
func TestDemonstrationProgram(t *testing.T) {
	t.Parallel()
	ports := []int{1883, 1885, 1887}
	for _, port := range ports {
		if !testports.Free(port) {
			t.Skipf("port %d is in use by another program", port)
		}
	}
	p := binary.Start(t)
	p.Await(t, "Ctrl-C ends it")
	sub := programtest.Connect(t, 1883, "sub", false)
	sub.Subscribe(2, "hello/#")
	for _, port := range ports {
		pub := programtest.Connect(t, port, "pub", false)
		pub.Publish(2, "hello/shoal", fmt.Sprint(port))
		sub.ExpectPublish("hello/shoal", fmt.Sprint(port))
		pub.Disconnect()
	}
	second := binary.Start(t)
	require.Equal(t, 1, second.Exit(t))
	require.Len(t, second.Lines(), 1)
	require.Contains(t, second.Lines()[0], ":1883 is already in use")
	p.Interrupt(t)
}
