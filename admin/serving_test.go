package admin_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// A node acts only while it serves. The tests of this file call each method of Broker and Table, and
// each route, on a node that does not. List a new one in servingMethods or servingRoutes if it waits
// or fails there. Otherwise list it as local, and say so in its documentation.

var servingMethods = strings.Fields(`
	Backup Ban BansPage ClearQueue Consumers CountDeadLetters DeadLettersPage DeleteConsumer
	DeleteRetained DeleteSession DiscardDeadLetters Disconnect Publish PublishBatch Ready Rebalance RemoveNode
	Request RequestMatching ResendDeadLetters Restore Retained RetainedLevels RetainedLevelsPage RetainedMessages
	RetainedMessagesPage Revoke Send Subscribe SubscribeClient Unban UnsubscribeClient
	Table.Delete Table.Get Table.Len Table.List Table.Put`)

// localMethods are called in this order, so those that end the service come last.
var localMethods = strings.Fields(`
	AddBridge Addrs Bans Bridges Client Clients ClientsPage CloseListener ClusterStatus Dial Explain
	Filters FiltersPage InvalidateAuthorization IsWitness Limits Listen Members Metrics QueuedMessages
	QueuedMessagesPage RebalanceStatus RemoveBridge Run RunService ServeConn ServeListener
	SetConnectionLimits SetLimits SetRateLimits SetTotalLimits SharedGroups SharedGroupsPage Start
	StopRebalance Subscriptions SubscriptionsPage Table Table.Watch Trace WebSocketHandler
	DrainNode UndrainNode Drain Shutdown`)

const (
	someClient = `"client_id":"t"`
	someRule   = `{"name":"r","filters":["r"],"actions":[{"topic":"out"}]}`
)

// servingRoutes has one request on each line: the method, the path and perhaps the body.
const servingRoutes = `
GET /readyz
GET /api/v2/backup
POST /api/v2/restore BACKUP
GET /api/v2/bans
GET /api/v2/bans/preview?user=ann
POST /api/v2/bans {"client_id":"banned"}
DELETE /api/v2/bans?client_id=banned
DELETE /api/v2/client?client_id=t
POST /api/v2/client/disconnect {` + someClient + `}
DELETE /api/v2/client/messages?client_id=t
POST /api/v2/client/subscriptions {` + someClient + `,"filter":"t"}
DELETE /api/v2/client/subscriptions?client_id=t&filter=t
GET /api/v2/consumers
DELETE /api/v2/consumers?name=db
GET /api/v2/dead-letters?bridge=db
DELETE /api/v2/dead-letters?bridge=db&all=true
GET /api/v2/dead-letters/count?bridge=db
POST /api/v2/dead-letters/resend {"bridge":"db","all":true}
GET /api/v2/delayed
DELETE /api/v2/delayed?id=1
DELETE /api/v2/node?node=OTHER
POST /api/v2/publish {"topic":"t"}
POST /api/v2/rebalance {"dry_run":true}
GET /api/v2/retained
DELETE /api/v2/retained?filter=t
GET /api/v2/retained/count?filter=t
GET /api/v2/retained/levels
GET /api/v2/rules
POST /api/v2/rules ` + someRule + `
DELETE /api/v2/rules?name=r
GET /api/v2/rules/explain?topic=t
GET /api/v2/rules/watch?seconds=1&rule=` + someRule + `
GET /api/v2/streams
DELETE /api/v2/streams?name=readings
GET /api/v2/streams/messages?stream=readings
GET /api/v2/tenants
GET /api/v2/tenant?name=acme
POST /api/v2/tenant {"name":"acme"}
DELETE /api/v2/tenant?name=acme
POST /api/v2/tenant/resume {"name":"acme"}
POST /api/v2/tenant/suspend {"name":"acme"}
POST /api/v2/topic-metrics {"filter":"t"}
DELETE /api/v2/topic-metrics?filter=t
GET /api/v2/user?name=ann
POST /api/v2/user {"name":"ann","version":"1"}
DELETE /api/v2/user?name=ann
GET /api/v2/user/access?name=ann&action=publish&topic=t
POST /api/v2/user/password {"name":"ann"}
GET /api/v2/user-group?name=g
POST /api/v2/user-group {"name":"g"}
DELETE /api/v2/user-group?name=g
GET /api/v2/user-groups
GET /api/v2/user-policy
POST /api/v2/user-policy {"version":"0"}
GET /api/v2/users
POST /api/v2/users {"name":"ann"}
GET /api/v2/users/export
POST /api/v2/users/import?generate_passwords=true name\nbob
POST /api/v2/users/preview {"group":{"name":"g"}}
GET /api/v2/watch?filter=t&seconds=1
GET /api/v1/mqtt/blacklist
POST /api/v1/mqtt/blacklist/banned
DELETE /api/v1/mqtt/blacklist/banned
POST /api/v1/mqtt/clients/t/disconnect
POST /api/v1/mqtt/message {"topic_name":"t"}
GET /api/v1/mqtt/retained
DELETE /api/v1/mqtt/retained/t
POST /api/v1/cluster/blacklist/banned
DELETE /api/v1/cluster/blacklist/banned
DELETE /api/v1/cluster/peers/OTHER
GET /api/v1/cluster/retained`

const localRoutes = `
GET /livez
GET /metrics
GET /api/v2/openapi.json
GET /api/v2/client?client_id=t
GET /api/v2/client/messages?client_id=t
GET /api/v2/clients
GET /api/v2/explain?client_id=t&topic=t
GET /api/v2/filters
GET /api/v2/groups
GET /api/v2/subscriptions
GET /api/v1/mqtt/clients
GET /api/v1/mqtt/clients/t
GET /api/v1/mqtt/subscriptions
GET /api/v1/mqtt/topics
GET /api/v1/cluster/clients
GET /api/v1/cluster/clients/t
GET /api/v1/cluster/subscriptions
GET /api/v2/actions
GET /api/v2/bridges
GET /api/v2/caller
GET /api/v2/history
GET /api/v2/listeners
GET /api/v2/rebalance
DELETE /api/v2/rebalance
POST /api/v2/rules/try {"rule":` + someRule + `,"topic":"r"}
GET /api/v2/settings
GET /api/v2/status
GET /api/v2/topic-metrics
GET /api/v2/trace?filter=t&seconds=1
GET /api/v1/auth/users
POST /api/v1/auth/users {"username":"bob","password":"hush"}
PUT /api/v1/auth/users/ann {"password":"hush"}
DELETE /api/v1/auth/users/ann
GET /api/v1/auth/users/ann/acl
POST /api/v1/auth/users/ann/acl {"topic":"t","access":0}
PUT /api/v1/auth/users/ann/acl {"topic":"t","access":0}
DELETE /api/v1/auth/users/ann/acl/t
GET /api/v1/cluster/nodes
POST /api/v1/cluster/nodes {"name":"SELF","addr":"node:7946"}
POST /api/v1/cluster/peers {"name":"SELF","addr":"node:7946"}
GET /api/v1/cluster/stat/online
GET /api/v1/cluster/stat/overall
GET /api/v1/mqtt/config
GET /api/v1/mqtt/stat/online
GET /api/v1/mqtt/stat/overall
GET /api/v1/node/config
DELETE /api/v1/node/SELF
POST /dashboard/login {"username":"ann","password":"password"}
POST /dashboard/logout
POST /dashboard/profile/password {"old_password":"password","new_password":"12345678"}
POST /api/v2/node/drain {"node":"SELF"}
DELETE /api/v2/node/drain?node=SELF`

func linesOf(text string) []string { return strings.Split(strings.TrimSpace(text), "\n") }

func TestEveryMethodAndRouteIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var methods []string
		for prefix, v := range map[string]any{"": new(shoal.Broker), "Table.": new(shoal.Table)} {
			for method := range reflect.TypeOf(v).Methods() {
				methods = append(methods, prefix+method.Name)
			}
		}
		require.ElementsMatch(t, methods, slices.Concat(servingMethods, localMethods))

		f := newFace(t, admin.Config{Broker: broker(t)})
		listed := make(map[string]bool)
		for _, line := range linesOf(servingRoutes + localRoutes) {
			_, pattern := f.patterns.Handler(requestOf(t.Context(), line))
			listed[pattern] = true
		}
		for _, r := range f.h.Routes() {
			assert.True(t, listed[r.Pattern], "%s is not listed", r.Pattern)
		}
	})
}

func TestLocalMethodsAndRoutesAreDocumented(t *testing.T) {
	comments := commentsOfMethods(t)
	for _, name := range localMethods {
		assert.Regexp(t, `(?i)this node`, comments[name], "%s must say that it is local", name)
	}
	page, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "// # On a node that is not serving\n")
	section, _, _ = strings.Cut(section, "\n// # ")
	named := strings.Fields(strings.ReplaceAll(section, ",", " "))
	for _, line := range linesOf(localRoutes) {
		path := strings.TrimPrefix(requestOf(t.Context(), line).URL.Path, "/api/v2")
		isNamed := slices.Contains(named, path)
		for dir := path; dir != "/"; dir = filepath.ToSlash(filepath.Dir(dir)) {
			isNamed = isNamed || slices.Contains(named, dir+"/…")
		}
		assert.True(t, isNamed, "doc.go must say that %s is local", path)
	}
}

// commentsOfMethods returns the documentation of the root package's methods, each on one line.
func commentsOfMethods(t *testing.T) map[string]string {
	t.Helper()
	comments := make(map[string]string)
	names, err := filepath.Glob("../*.go")
	require.NoError(t, err)
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		require.NoError(t, err)
		for _, d := range file.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Recv == nil {
				continue
			}
			if star, ok := fn.Recv.List[0].Type.(*ast.StarExpr); ok {
				key := strings.TrimPrefix(fmt.Sprint(star.X, ".", fn.Name), "Broker.")
				comments[key] = strings.Join(strings.Fields(fn.Doc.Text()), " ")
			}
		}
	}
	return comments
}

func TestNodeActsOnlyWhileItServes(t *testing.T) {
	for name, enter := range map[string]func(*testing.T, *clustertest.Cluster){
		"starting": func(_ *testing.T, c *clustertest.Cluster) {
			c.Kill(0)
			c.Partition([]int{0}, []int{1, 2})
			c.StartAgain(0)
		},
		"cut off": func(_ *testing.T, c *clustertest.Cluster) { // nobody can evict it
			c.Partition([]int{0}, []int{1}, []int{2})
			time.Sleep(1400 * time.Millisecond)
		},
		"evicted": func(_ *testing.T, c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			time.Sleep(6 * time.Second)
		},
		// A draining node still serves. It shows that the calls fail for no other reason above.
		"draining": func(t *testing.T, c *clustertest.Cluster) {
			t.Helper()
			require.NoError(t, c.Node(0).Broker().DrainNode(t.Context(), c.Node(0).Name, shoal.DrainOptions{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNodeUnderTest(t)
				enter(t, n.c)
				n.callAll(name == "draining")
			})
		})
	}
}

// nodeUnderTest is node 0 of a cluster, with everything that has routes.
type nodeUnderTest struct {
	t      *testing.T
	c      *clustertest.Cluster
	cfg    admin.Config
	backup bytes.Buffer
}

func newNodeUnderTest(t *testing.T) *nodeUnderTest {
	t.Helper()
	n := &nodeUnderTest{t: t}
	n.c = clustertest.New(t, 3, clustertest.WithDisk(), clustertest.WithApplication(n.application))
	time.Sleep(5 * time.Second) // until all nodes vote
	b := n.c.Node(0).Broker()
	connect(t, n.c.Dial(t, 0), "t").Subscribe(1, "t")
	require.NoError(t, b.Publish(t.Context(),
		shoal.Message{TopicName: "t", QoS: 1, Retain: true, Payload: []byte("old")}))
	// With this subscription, another one to the same filter needs nothing from the other nodes.
	_, err := b.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{})
	require.NoError(t, err)
	_, err = b.Backup(t.Context(), &n.backup, shoal.BackupOptions{})
	require.NoError(t, err)
	return n
}

func (n *nodeUnderTest) application(node int) clustertest.Application {
	manager, err := tenants.New(tenants.Config{})
	require.NoError(n.t, err)
	later, err := delayed.New(delayed.Config{})
	require.NoError(n.t, err)
	users, err := builtin.New(builtin.Config{})
	require.NoError(n.t, err)
	history := newStreams(n.t)
	return clustertest.Application{
		Options: []shoal.Option{
			shoal.WithHook(history),
			shoal.WithAnonymous(), shoal.WithHook(manager), shoal.WithBridge(new(sink)),
		},
		Run: func(ctx context.Context, b *shoal.Broker) error {
			users.Attach(b)
			defer users.Close()
			engine, err := rules.New(b, rules.Config{})
			if err != nil {
				return err
			}
			if node == 0 {
				n.cfg = admin.Config{
					Broker: b, Tenants: manager, Delayed: later, Rules: engine, Users: oneUser{},
					Streams:      history,
					BuiltinUsers: func() *builtin.Users { return users }, Leave: func() {},
					User:        func(_, password string) bool { return password == "password" },
					SetPassword: func(_, _ string) error { return nil },
				}
			}
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { engine.Run(ctx) })
			return later.Run(ctx, b)
		},
	}
}

// patience is how long a call may take. One that takes longer counts as waiting.
const patience = 7 * time.Second

//nolint:testifylint // require must not be called on other goroutines
func (n *nodeUnderTest) callAll(serves bool) {
	synctest.Wait()
	f := newFace(n.t, n.cfg)
	var wg sync.WaitGroup
	for _, name := range servingMethods {
		wg.Go(func() {
			err := n.callMethod(name)
			switch {
			case name == "Ready", name == "Request", name == "RequestMatching": // nobody responds
				assert.Error(n.t, err, name)
			case serves:
				assert.NotErrorIs(n.t, err, shoal.ErrNotServing, name)
				assert.NotErrorIs(n.t, err, context.DeadlineExceeded, name)
			default:
				assert.True(n.t, errors.Is(err, shoal.ErrNotServing) || errors.Is(err, context.DeadlineExceeded),
					"%s: %v", name, err)
			}
		})
	}
	wg.Wait() // only one Restore can wait at a time
	for _, line := range linesOf(servingRoutes) {
		wg.Go(func() {
			w := n.send(f, line)
			if serves && line != "GET /readyz" {
				assert.Less(n.t, w.Code, 500, "%s: %s", line, w.Body)
				return
			}
			assert.Contains(n.t, []int{503, 504}, w.Code, "%s: %s", line, w.Body)
		})
	}
	wg.Wait()

	for _, line := range linesOf(localRoutes) {
		if w := n.send(f, line); w.Code != http.StatusOK {
			assert.Regexp(n.t, "did not answer|no other node is up|no session|client not found", w.Body, line)
		}
	}
	for _, name := range localMethods {
		assert.NotErrorIs(n.t, n.callMethod(name), shoal.ErrNotServing, name)
	}
}

func requestOf(ctx context.Context, line string) *http.Request {
	method, rest, _ := strings.Cut(line, " ")
	path, body, _ := strings.Cut(rest, " ")
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	r.RemoteAddr = "127.0.0.1:4711"
	bearer(operator)(r)
	if strings.HasSuffix(path, "/profile/password") {
		r.SetBasicAuth("ann", "password")
	}
	return r
}

func (n *nodeUnderTest) send(f *face, line string) *httptest.ResponseRecorder {
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	line = strings.NewReplacer("SELF", n.c.Node(0).Name, "OTHER", n.c.Node(1).Name, `\n`, "\n",
		"BACKUP", n.backup.String()).Replace(line)
	w := httptest.NewRecorder()
	f.h.ServeHTTP(w, requestOf(ctx, line))
	return w
}

// callMethod returns the error of a method, or that of the iterator which it returns.
func (n *nodeUnderTest) callMethod(name string) (err error) {
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	method := reflect.ValueOf(n.cfg.Broker).MethodByName(name)
	if own, ofTable := strings.CutPrefix(name, "Table."); ofTable {
		method = reflect.ValueOf(n.cfg.Broker.Table("t")).MethodByName(own)
	}
	var args []reflect.Value
	for in := range method.Type().Ins() {
		arg := reflect.Zero(in)
		if v := n.argument(ctx, name, reflect.New(in).Interface()); v != nil {
			arg = reflect.ValueOf(v)
		}
		args = append(args, arg)
	}
	for _, result := range method.Call(args) {
		if result.IsZero() {
			continue
		}
		switch v := result.Interface().(type) {
		case error:
			err = v
		case []error:
			err = errors.Join(v...)
		case io.Closer:
			_ = v.Close()
		}
		if result.Kind() == reflect.Func && result.Type().CanSeq2() {
			for _, yielded := range result.Seq2() {
				err, _ = yielded.Interface().(error)
			}
		}
	}
	return err
}

// argument returns a valid argument of the type that p points to, or nil for its zero value.
func (n *nodeUnderTest) argument(ctx context.Context, method string, p any) any {
	switch p.(type) {
	case *context.Context:
		return ctx
	case *string:
		switch method {
		case "DrainNode", "UndrainNode":
			return n.c.Node(0).Name
		case "RemoveNode":
			return n.c.Node(1).Name
		case "RetainedLevels", "RetainedLevelsPage":
			return ""
		}
		return "t" // for Listen that is no URL, because a socket cannot be used in virtual time
	case *[]shoal.Message:
		return []shoal.Message{{TopicName: "t"}}
	case *[]string:
		return []string{"t"}
	case *[]shoal.Record:
		return shoal.Record{Key: "t", Value: []byte("x"), Version: shoal.AnyVersion}
	case *shoal.Message:
		return shoal.Message{TopicName: "t"}
	case *shoal.Ban:
		return shoal.Ban{ClientID: "banned"}
	case *shoal.ExplainRequest:
		return shoal.ExplainRequest{ClientID: "t", Topic: "t"}
	case *shoal.TraceOptions:
		return shoal.TraceOptions{Filter: "t"}
	case *shoal.QueueQuery:
		return shoal.QueueQuery{ClientID: "t"}
	case *shoal.DeadLetterQuery:
		return shoal.DeadLetterQuery{Bridge: "db"}
	case *shoal.Bridge:
		return listening{}
	case *shoal.Service:
		return shoal.Service{Name: "s", Run: func(context.Context, *shoal.Broker, func(error)) error { return nil }}
	case *packets.Subscription:
		return packets.Subscription{TopicFilter: "t"}
	case *func(shoal.Message) bool:
		return func(shoal.Message) bool { return false }
	case *func(context.Context, []string):
		return func(context.Context, []string) {}
	case *io.Writer:
		return io.Discard
	case *io.Reader:
		return bytes.NewReader(n.backup.Bytes())
	case *net.Addr:
		return new(net.TCPAddr)
	case *net.Conn:
		client, server := wire.Pipe("test")
		_ = client.Close()
		return server
	case *net.Listener:
		l, err := n.c.Network().Host(n.c.Node(0).Host()).Listen(":1884")
		require.NoError(n.t, err)
		return l
	}
	return nil
}
