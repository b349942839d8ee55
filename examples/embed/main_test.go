package main

import (
	"fmt"
	"os"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

var binary programtest.Binary

func TestMain(m *testing.M) {
	status := m.Run()
	if err := binary.Remove(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

func TestAnswersPings(t *testing.T) {
	port := programtest.FreePorts(t, 1)[0]
	p := binary.Start(t, "-listen", fmt.Sprint("tcp://127.0.0.1:", port))
	p.Await(t, "listening")
	c := programtest.Connect(t, port, "c", false)
	c.Subscribe(1, "pong")
	// A retained ping is answered even if the program has not subscribed yet.
	c.PublishRetained(1, "ping", "hello")
	c.ExpectPublish("pong", "hello")
	c.Disconnect()
	p.Interrupt(t)
}
