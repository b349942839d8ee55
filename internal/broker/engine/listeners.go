package engine

import (
	"cmp"
	"context"
	"errors"
	"net"

	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/internal/transport/wire"
)

// Listeners returns the listeners.
func (b *Broker) Listeners() *lifecycle.Listeners { return b.listeners }

// ServedConn is the listener's name for connections of Broker.ServeConn.
const ServedConn = "served-conn"

// Serve serves a connection whose methods, other than Read and Write, do not block.
func (b *Broker) Serve(nc net.Conn, listener string) {
	b.serve(b.cfg.FileReserve.Admit(nc), listener, false)
}

// ServeConn serves a connection that the application has accepted. It closes nc if it
// fails.
func (b *Broker) ServeConn(nc net.Conn) error {
	if err := b.listeners.Accepting(); err != nil {
		return errors.Join(err, nc.Close())
	}
	b.serve(b.cfg.FileReserve.Admit(nc), ServedConn, true)
	return nil
}

// InProcess is the name of the listener for connections of Dial.
const InProcess = "inprocess"

// Dial connects to the broker without using the network. The application speaks MQTT over
// the connection, like any client. The name of the connection's listener is "inprocess".
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := cmp.Or(ctx.Err(), b.AwaitRunning(ctx), b.listeners.Accepting()); err != nil {
		return nil, err
	}
	client, server := wire.Pipe(InProcess)
	b.serve(server, InProcess, false)
	return client, nil
}

// serve starts to serve a connection. If foreign is set, methods of nc may block.
func (b *Broker) serve(nc net.Conn, listener string, foreign bool) {
	b.serveConn(NewConn(b, nc, listener), foreign)
}

func (b *Broker) serveConn(c *Conn, foreign bool) {
	nc := c.nc
	if b.listeners.Admit(c.local != nil, func() { b.conns.add(c); b.wg.Add() }) != nil {
		_ = nc.Close()
		return
	}
	if foreign && !c.rd.IsSocket() {
		go func() {
			if b.admit(c) {
				c.run()
			}
		}()
		return
	}
	// Connections are counted in the order in which they were accepted.
	if !b.admit(c) {
		return
	}
	if p, ok := nc.(poll.Conn); ok {
		p.Serve((*turns)(c))
	} else {
		go c.run()
	}
}

// admit counts a new connection, or closes it and returns false.
func (b *Broker) admit(c *Conn) bool {
	if c.begin() {
		if c.local == nil {
			b.counters.Opened()
		}
		return true
	}
	c.markStopped()
	go func() { // closing TLS or WebSocket may block
		_ = c.nc.Close()
		b.forget(c)
	}()
	return false
}

// forget is the last step of a connection.
func (b *Broker) forget(c *Conn) {
	b.conns.remove(c)
	b.wg.Done()
}
