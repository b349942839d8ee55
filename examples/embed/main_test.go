//go:build integration

package main

import (
	"fmt"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

var binary = programtest.Binary{Name: "embed", Main: func([]string) int {
	main()
	return 0
}}

func TestMain(m *testing.M) { programtest.Main(m, &binary) }

func TestAnswersPings(t *testing.T) {
	port := programtest.FreePorts(t, 1)[0]
	p := binary.Start(t, "-listen", fmt.Sprint("tcp://127.0.0.1:", port))
	p.Await(t, "listening")
	c := programtest.Connect(t, port, "c", false)
	c.Subscribe(1, "pong")
	// A retained ping is answered even if the application has not subscribed
	// yet.
	c.PublishRetained(1, "ping", "hello")
	c.ExpectPublish("pong", "hello")
	c.Disconnect()
	p.Interrupt(t)
}
