package limits

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// A user can have a limit of connections for the whole cluster. Each node counts its own clients of
// such users, and asks the other nodes for their counts before it admits one. It counts the new
// client before it asks. Of two nodes that ask at the same moment, at least one therefore sees the
// other's client. If both do, they step back for a random time, and try again.
//
// ClientIDs are counted, and not connections. A client that is connected to any node keeps its
// place. While it moves, two nodes count it. So if the sum of the counts leaves no space for
// another client, the node asks for the ClientIDs, and counts each once.
//
// The clients of a node that does not answer are not counted, so that they can move.

const (
	// UserCountRequest is the name of the request for the count of a node.
	UserCountRequest = "user-count"
	// UserClientsRequest is the name of the request for its ClientIDs.
	UserClientsRequest = "user-clients"

	// userCountTimeout limits the wait for a node that has failed and is still a member.
	userCountTimeout = time.Second
	// userPause is the longest pause before a user that seems full is counted again.
	userPause    = 200 * time.Millisecond
	maxUserTries = 6
)

// Peers are the other nodes of a cluster.
type Peers interface {
	OtherMembers() []string
	Ask(ctx context.Context, node, name string, request []byte) ([]byte, error)
}

// UserClient is a client of a user that has a limit of connections.
type UserClient struct{ User, ClientID string }

// UserLimiter counts the clients of such users. The zero value is that of a single broker.
type UserLimiter struct {
	Peers Peers // set before the first client connects

	refused atomic.Uint64

	mu    sync.Mutex
	users map[string]map[clientIDHash]userPlace
}

// userPlace has the connections of one client. There are several during a takeover.
type userPlace struct{ waiting, admitted int32 }

// Refused returns how often Enter has returned false.
func (l *UserLimiter) Refused() uint64 { return l.refused.Load() }

// Enter counts a connection, or returns false if the user has most other clients already. After a
// success, the caller calls Leave when the connection has ended.
func (l *UserLimiter) Enter(ctx context.Context, c UserClient, most int) bool {
	for range maxUserTries {
		l.add(c, userPlace{waiting: 1})
		if l.hasRoom(ctx, c, most) {
			l.add(c, userPlace{waiting: -1, admitted: 1})
			return true
		}
		l.add(c, userPlace{waiting: -1})
		// The pause also lets a connection end that its client has just closed. The next count is
		// made without the new client, which could otherwise hide a free place from other clients.
		if !syncx.Sleep(ctx, userPause/2+rand.N(userPause/2)) || !l.hasRoom(ctx, c, most) {
			break
		}
	}
	l.refused.Add(1)
	return false
}

// UserIsFull returns the refusal for a client for which Enter has returned false.
func UserIsFull(name string, most int) error {
	return &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason: fmt.Sprintf("the user %.256q has reached its limit of %d connections; close one, or "+
			"connect again later", name, most),
	}
}

// Leave undoes Enter.
func (l *UserLimiter) Leave(c UserClient) { l.add(c, userPlace{admitted: -1}) }

// add adds to the numbers of a client's connections.
func (l *UserLimiter) add(c UserClient, more userPlace) {
	id := hashOf(c.ClientID)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users == nil {
		l.users = make(map[string]map[clientIDHash]userPlace)
	}
	clients := l.users[c.User]
	if clients == nil {
		clients = make(map[clientIDHash]userPlace)
		l.users[c.User] = clients
	}
	place := clients[id]
	place.waiting += more.waiting
	place.admitted += more.admitted
	clients[id] = place
	if place == (userPlace{}) {
		delete(clients, id)
	}
	if len(clients) == 0 {
		delete(l.users, c.User)
	}
}

// hasRoom reports whether c is connected already, or the user has fewer than most other clients.
func (l *UserLimiter) hasRoom(ctx context.Context, c UserClient, most int) bool {
	others, connected := l.countHere(c)
	if connected || l.Peers == nil {
		return connected || others < most
	}
	answered, answers := l.askAll(ctx, l.Peers.OtherMembers(), UserCountRequest, c)
	for _, answer := range answers {
		r := codec.NewReader(answer)
		others += int(r.Uint())
		if r.More() && r.Bool() {
			return true
		}
	}
	if others < most {
		return true
	}
	all := make(clientSet)
	all.Include(l.listHere(c.User))
	_, lists := l.askAll(ctx, answered, UserClientsRequest, c)
	for _, list := range lists {
		all.Include(list)
	}
	delete(all, hashOf(c.ClientID))
	return len(all) < most
}

// countHere returns the number of the user's other clients on this node, and whether c has a
// connection that was admitted.
func (l *UserLimiter) countHere(c UserClient) (others int, connected bool) {
	id := hashOf(c.ClientID)
	l.mu.Lock()
	defer l.mu.Unlock()
	others = len(l.users[c.User])
	place, has := l.users[c.User][id]
	if has {
		others--
	}
	return others, place.admitted > 0
}

// listHere returns the user's clients on this node, for clientSet.Include.
func (l *UserLimiter) listHere(user string) (list []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.users[user] {
		list = id.appendTo(list)
	}
	return list
}

// askAll sends a request about c to some nodes at once. It returns those that have answered, and
// their answers.
func (l *UserLimiter) askAll(ctx context.Context, nodes []string, name string, c UserClient,
) (answered []string, answers [][]byte) {
	ctx, cancel := context.WithTimeout(ctx, userCountTimeout)
	defer cancel()
	request := c.request()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, node := range nodes {
		asking.Go(func() {
			answer, err := l.Peers.Ask(ctx, node, name, request)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answered = append(answered, node)
			answers = append(answers, answer)
		})
	}
	asking.Wait()
	return answered, answers
}

func (c UserClient) request() []byte {
	return codec.AppendString(codec.AppendString(nil, c.User), c.ClientID)
}

func readUserClient(request []byte) (UserClient, error) {
	r := codec.NewReader(request)
	c := UserClient{User: r.String(), ClientID: r.String()}
	return c, r.Err()
}

// ServeCount answers UserCountRequest with the results of countHere. The second one is sent only
// if it is true.
func (l *UserLimiter) ServeCount(_ context.Context, _ string, request []byte) ([]byte, error) {
	c, err := readUserClient(request)
	if err != nil {
		return nil, err
	}
	others, connected := l.countHere(c)
	answer := codec.AppendUint(nil, uint64(others))
	if connected {
		answer = codec.AppendBool(answer, true)
	}
	return answer, nil
}

// ServeClients answers UserClientsRequest.
func (l *UserLimiter) ServeClients(_ context.Context, _ string, request []byte) ([]byte, error) {
	c, err := readUserClient(request)
	if err != nil {
		return nil, err
	}
	return l.listHere(c.User), nil
}
