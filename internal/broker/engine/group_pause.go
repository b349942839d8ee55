package engine

import "time"

// Nobody reads from a connection while its SUBSCRIBE or UNSUBSCRIBE waits for the cluster, so the
// broker would not notice that the client has left. A QoS 2 message of a shared group that was sent
// to it must not go to another member [MQTT-4.8.2-5], and would be lost if the session ends with
// the connection. So these messages stay in the queue meanwhile.

// maxReadTime is how long the reader gets after such a wait, to find the end of its connection.
const maxReadTime = 100 * time.Millisecond

// pauseGroups stops the QoS 2 messages of shared groups, if the session ends with the connection.
// The reader calls it before it waits for the cluster, and resume afterwards.
func (c *Conn) pauseGroups() (resume func()) {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.b.cluster == nil || s.conn != c || s.expiry > 0 || s.shares == 0 {
		return func() {}
	}
	s.queue.PauseGroups()
	began := time.Now()
	return func() { time.AfterFunc(min(time.Since(began), maxReadTime), c.resumeGroups) }
}

// resumeGroups ends one pause, and sends the messages that have waited.
func (c *Conn) resumeGroups() {
	s := c.s
	s.mu.Lock()
	if s.conn != c {
		s.mu.Unlock()
		return
	}
	s.queue.ResumeGroups()
	s.sendQueued(c.b.Nano())
	s.mu.Unlock()
	c.Flush()
}
