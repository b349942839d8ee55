package limits

import (
	"container/list"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
)

// Clients must not use up the file descriptors of the process, because stores and the links to
// other nodes need some at any time. The system gives out the lowest free descriptor. So clients
// are admitted only while one is free below the reserve, which is the highest numbers. This counts
// everything that the process has open, also for other brokers and for the application.
//
// A connection beyond that is surplus. It stays open to get its CONNACK, in one of a few slots that
// are a part of the reserve. While all slots are taken, the listener accepts nothing, and further
// clients wait in the system's backlog.

// FileReserve is the number of file descriptors that clients leave free. 0 means a number that
// depends on the limit of the process, and a negative number none.
type FileReserve int

const (
	// lowFileLimit is the highest limit that gets a warning.
	lowFileLimit = 4096
	// maxSurplus is the number of slots, if the reserve is large enough.
	maxSurplus = 64
	// surplusGrace is how long a surplus connection keeps its slot if others wait for one.
	surplusGrace = 250 * time.Millisecond
)

// size returns the number of descriptors in the reserve, which is at most half of the limit.
func (r FileReserve) size(limit int) int {
	if r == 0 {
		r = FileReserve(min(64+limit/8, 4096))
	}
	return min(max(int(r), 0), limit/2)
}

// Check returns the limit of the process and how many descriptors clients may use. low reports that
// these are fewer than wanted, or only a few if wanted is 0.
func (r FileReserve) Check(wanted int) (limit, forClients int, low bool) {
	limit = listen.FileLimit()
	forClients = limit - r.size(limit)
	if wanted > 0 {
		return limit, forClients, limit > 0 && forClients < wanted
	}
	return limit, forClients, limit > 0 && limit <= lowFileLimit
}

// recentLimit is the limit of the process, which is read once for a burst of connections.
var recentLimit struct {
	value atomic.Int64
	reads syncx.Seldom
}

// isBelowReserve reports whether the descriptor of a new connection shows that there is space,
// without a system call. That descriptor was the lowest free one.
func (r FileReserve) isBelowReserve(nc net.Conn) bool {
	if recentLimit.reads.Due(10 * time.Millisecond) {
		recentLimit.value.Store(int64(listen.FileLimit()))
	}
	limit := int(recentLimit.value.Load())
	s, ok := nc.(interface{ Descriptor() int })
	return ok && s.Descriptor() < limit-r.size(limit)
}

// Admit takes a connection that has just been accepted. It returns nc, or a connection for which
// IsSurplus is true. It blocks for up to surplusGrace for each caller that waits for a slot.
func (r FileReserve) Admit(nc net.Conn) net.Conn {
	if r.isBelowReserve(nc) {
		return nc
	}
	limit := listen.FileLimit()
	size := r.size(limit)
	if size == 0 || lowestFreeFile() < limit-size {
		return nc
	}
	return surplus.add(nc, min(max(size/4, 1), maxSurplus))
}

// Listener returns l with Admit applied to its connections.
func (r FileReserve) Listener(l net.Listener) net.Listener { return reserving{l, r} }

type reserving struct {
	net.Listener
	reserve FileReserve
}

func (l reserving) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.reserve.Admit(nc), nil
}

// surplus has the slots. It is global because the descriptors belong to the process.
var surplus slots

type slots struct {
	mu    sync.Mutex
	taken list.List // of *surplusConn, the oldest first
}

// slotInterval is the time between two attempts to get a slot.
const slotInterval = time.Millisecond

// add waits for one of n slots. It closes the oldest connection if that has had its time.
func (s *slots) add(nc net.Conn, n int) net.Conn {
	for {
		s.mu.Lock()
		if s.taken.Len() < n {
			c := &surplusConn{Conn: nc, since: time.Now()}
			c.slot = s.taken.PushBack(c)
			s.mu.Unlock()
			return c
		}
		oldest, _ := s.taken.Front().Value.(*surplusConn)
		s.mu.Unlock()
		if time.Since(oldest.since) >= surplusGrace {
			_ = oldest.Close() // its owner may have closed it meanwhile
		} else {
			time.Sleep(slotInterval)
		}
	}
}

// surplusConn is a connection in a slot.
type surplusConn struct {
	net.Conn
	since time.Time
	slot  *list.Element
}

// Close frees the slot.
func (c *surplusConn) Close() error {
	err := c.Conn.Close()
	surplus.mu.Lock()
	defer surplus.mu.Unlock()
	surplus.taken.Remove(c.slot) // has no effect the second time
	return err
}

// LocalAddr marks the connection in a way that TLS and WebSocket pass on.
func (c *surplusConn) LocalAddr() net.Addr { return surplusAddr{c.Conn.LocalAddr()} }

type surplusAddr struct{ net.Addr }

// IsSurplus reports whether nc, or the connection below it, has got a descriptor of the reserve.
func IsSurplus(nc net.Conn) bool {
	_, is := nc.LocalAddr().(surplusAddr)
	return is
}

// ErrNoFiles refuses a surplus connection.
var ErrNoFiles = &errs.Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "this server has as many connections as it can open files; connect again later",
}

// FileLimitRemedy says, for an operator, what to do about ErrNoFiles.
func FileLimitRemedy() string {
	return fmt.Sprintf("raise the limit of %d open files (ulimit -n, or LimitNOFILE of systemd)",
		listen.FileLimit())
}

// RefuseSurplus is Admit for a surplus connection.
func (l *ConnectionLimiter) RefuseSurplus(c *ConnectionTicket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.ensureExtras().refused = ErrNoFiles
	l.rejecting++
}
