package mqtttest

import (
	"bytes"
	"errors"
	"os"
	"time"
)

// ExpectBytes fails the test unless exactly these bytes are received next, within the time limit.
func (c *Client) ExpectBytes(want ...byte) {
	c.T.Helper()
	checked := 0 // each byte is compared once, since a large packet may come in many reads
	c.readWhile(func() bool {
		if len(c.buf) >= len(want) || !bytes.HasPrefix(want[checked:], c.buf[checked:]) {
			return false
		}
		checked = len(c.buf)
		return true
	}, want)
	n := min(len(c.buf), len(want))
	if !bytes.Equal(c.buf[:n], want) {
		c.fatalf("awaiting % x, got % x", first(want), first(c.buf))
	}
	c.buf = append([]byte(nil), c.buf[n:]...)
}

// TakeBytes returns the next n bytes.
func (c *Client) TakeBytes(n int) []byte {
	c.T.Helper()
	c.readWhile(func() bool { return len(c.buf) < n }, nil)
	b := c.buf[:n:n]
	c.buf = append([]byte(nil), c.buf[n:]...)
	return b
}

// readWhile reads more bytes as long as wanted returns true.
func (c *Client) readWhile(wanted func() bool, awaiting []byte) {
	c.T.Helper()
	if err := c.Conn.SetReadDeadline(time.Now().Add(c.limit())); err != nil {
		c.fatalf("awaiting bytes: %v", err)
	}
	b := make([]byte, 64<<10)
	for wanted() {
		n, err := c.Conn.Read(b)
		c.buf = append(c.buf, b[:n]...)
		if n > 0 || err == nil {
			continue
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = errNothing
		}
		c.fatalf("awaiting % x, got % x, then: %v", first(awaiting), first(c.buf), err)
	}
}

// first returns the first 200 bytes, for error messages.
func first(b []byte) []byte { return b[:min(len(b), 200)] }
