//go:build integration

package processtest

import (
	"fmt"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

// By default two members would take turns. With the strategy sticky, one gets everything.
func TestSharedStrategy(t *testing.T) {
	t.Parallel()
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "",
		"-shared-strategy", "sticky")
	p.Await(t, started)
	first, pub := programtest.Connect(t, port, "a", false), programtest.Connect(t, port, "pub", false)
	first.Subscribe(1, "$share/g/t")
	for i := range 6 {
		if i == 1 {
			programtest.Connect(t, port, "b", false).Subscribe(1, "$share/g/t")
		}
		pub.Publish(1, "t", fmt.Sprint(i))
		first.ExpectPublish("t", fmt.Sprint(i))
	}
	p.Interrupt(t)
}
