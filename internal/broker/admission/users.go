package admission

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A user can have a limit of connections for the whole cluster. Each node counts its own clients of
// such users, and asks the other nodes for their counts before it admits one. It counts the new
// client before it asks. Of two nodes that ask at the same moment, at least one therefore sees the
// other's client. If both do, they step back for a random time, and try again.
//
// ClientIDs are counted, and not connections, because a client that returns replaces its earlier
// connection. The clients of a node that does not answer are not counted, so that they can move.

const (
	// UsersLevel is the format level that has introduced the limits of users.
	UsersLevel = 8
	// UserCountRequest is the name of the request for the count of a node.
	UserCountRequest = "user-count"

	// userCountTimeout limits the wait for a node that has failed and is still a member.
	userCountTimeout = time.Second
	// userPause is the longest pause before a user that seems full is counted again.
	userPause    = 200 * time.Millisecond
	maxUserTries = 6
)

// Peers are the other nodes of a cluster.
type Peers interface {
	HasLevel(level int) bool
	OtherMembers() []string
	Ask(ctx context.Context, node, name string, request []byte) ([]byte, error)
}

// UserClient is a client of a user that has a limit of connections.
type UserClient struct{ User, ClientID string }

// UserLimiter counts the clients of such users. The zero value is that of a single broker.
type UserLimiter struct {
	Peers Peers // set before the first client connects

	mu    sync.Mutex
	open  map[UserClient]int // the connections of each client; more than one in a takeover
	users map[string]int     // the clients of each user
}

// Enter counts a connection, or returns false if the user has most other clients already. After a
// success, the caller calls Leave when the connection has ended.
func (l *UserLimiter) Enter(ctx context.Context, c UserClient, most int) bool {
	for range maxUserTries {
		l.add(c)
		if l.countOthers(ctx, c) < most {
			return true
		}
		l.Leave(c)
		// The pause also lets a connection end that its client has just closed. The next count is
		// made without the new client, which could otherwise hide a free place from other clients.
		if !syncx.Sleep(ctx, userPause/2+rand.N(userPause/2)) || l.countOthers(ctx, c) >= most {
			break
		}
	}
	return false
}

func (l *UserLimiter) add(c UserClient) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = make(map[UserClient]int)
		l.users = make(map[string]int)
	}
	l.open[c]++
	if l.open[c] == 1 {
		l.users[c.User]++
	}
}

// Leave undoes Enter.
func (l *UserLimiter) Leave(c UserClient) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open[c]--
	if l.open[c] > 0 {
		return
	}
	delete(l.open, c)
	l.users[c.User]--
	if l.users[c.User] == 0 {
		delete(l.users, c.User)
	}
}

// countOthersHere returns the number of the user's clients on this node, without c.
func (l *UserLimiter) countOthersHere(c UserClient) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.users[c.User] - min(l.open[c], 1)
}

// countOthers returns the number of the user's clients on all nodes, without c.
func (l *UserLimiter) countOthers(ctx context.Context, c UserClient) int {
	here := l.countOthersHere(c)
	if l.Peers == nil || !l.Peers.HasLevel(UsersLevel) {
		return here
	}
	ctx, cancel := context.WithTimeout(ctx, userCountTimeout)
	defer cancel()
	request := c.request()
	var elsewhere atomic.Int64
	var asking sync.WaitGroup
	for _, node := range l.Peers.OtherMembers() {
		asking.Go(func() {
			if answer, err := l.Peers.Ask(ctx, node, UserCountRequest, request); err == nil {
				elsewhere.Add(int64(codec.NewReader(answer).Uint()))
			}
		})
	}
	asking.Wait()
	return here + int(elsewhere.Load())
}

func (c UserClient) request() []byte {
	return codec.AppendString(codec.AppendString(nil, c.User), c.ClientID)
}

// ServeCount answers UserCountRequest.
func (l *UserLimiter) ServeCount(_ context.Context, _ string, request []byte) ([]byte, error) {
	r := codec.NewReader(request)
	c := UserClient{User: r.String(), ClientID: r.String()}
	if r.Err() != nil {
		return nil, r.Err()
	}
	return codec.AppendUint(nil, uint64(l.countOthersHere(c))), nil
}
