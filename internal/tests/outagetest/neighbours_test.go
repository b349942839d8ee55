//go:build integration

package outagetest

import (
	"context"
	"crypto/ed25519"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	gojwt "github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/jwt"
	"github.com/shoalmq/shoal/auth/ldap"
	"github.com/shoalmq/shoal/auth/mysql"
	"github.com/shoalmq/shoal/auth/password"
	authpostgres "github.com/shoalmq/shoal/auth/postgres"
	authredis "github.com/shoalmq/shoal/auth/redis"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/bridge/webhook"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
)

// neighbour is a system behind a router. Each source has the user ann, who may use "out/#".
type neighbour struct {
	options  []shoal.Option
	password string
	// arrived returns the payloads that the target of a bridge has. It is nil for other systems.
	arrived func() []string
	// named is in the status while the system fails.
	named string
	// mayDisconnect says that a failure leaves the outcome of a message unknown.
	mayDisconnect bool
}

var neighbours = map[string]func(*testing.T, *router) neighbour{
	"source/http":           httpSource(authhttp.Config{}, `[{"allow":"both","topic":"out/#"}]`),
	"source/http per topic": httpSource(authhttp.Config{PerTopic: true}, `{"result":"allow"}`),
	"source/http of comqtt": httpSource(authhttp.Config{Comqtt: true}, `{"out/#":3}`),
	"source/jwt":            jwtSource,
	"source/ldap":           ldapSource,
	"source/mysql":          mysqlSource,
	"source/postgres":       postgresSource,
	"source/redis":          redisSource,
	"bridge/kafka":          kafkaBridge,
	"bridge/mqtt":           mqttBridge,
	"bridge/postgres":       postgresBridge,
	"bridge/webhook":        webhookBridge,
	"store/redis":           redisStore,
}

// These replace the defaults, so that a short failure outlasts every cache and timeout.
const (
	cacheTime = 500 * time.Millisecond
	timeout   = time.Second
)

var everything = []acl.Rule{{Effect: acl.Allow, Filter: "out/#"}}

func sourceConfig() source.Config {
	return source.Config{
		Recheck: cacheTime, Timeout: timeout,
		Passwords: password.Format{Algorithm: password.Plain},
	}
}

func ofSource(t *testing.T, named string) func(*source.Authenticator, error) neighbour {
	return func(a *source.Authenticator, err error) neighbour {
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, a.Close()) })
		return neighbour{
			options:  []shoal.Option{shoal.WithAuthenticator(a), shoal.WithMemoryOnly()},
			password: "secret", named: named,
		}
	}
}

func serveHTTP(t *testing.T, r *router, handle http.HandlerFunc) (url string) {
	s := httptest.NewServer(handle)
	t.Cleanup(s.Close)
	return "http://" + r.leadTo(s.Listener.Addr().String())
}

func httpSource(cfg authhttp.Config, rules string) func(*testing.T, *router) neighbour {
	return func(t *testing.T, r *router) neighbour {
		url := serveHTTP(t, r, func(w http.ResponseWriter, req *http.Request) {
			switch {
			case req.URL.Path == "/acl":
				fmt.Fprint(w, rules)
			case cfg.Comqtt:
				fmt.Fprint(w, "1")
			default:
				w.WriteHeader(http.StatusNoContent)
			}
		})
		cfg := cfg
		cfg.AuthURL, cfg.ACLURL, cfg.Source = url+"/auth", url+"/acl", sourceConfig()
		return ofSource(t, "http")(authhttp.New(cfg))
	}
}

func jwtSource(t *testing.T, r *router) neighbour {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	cfg := jwt.Config{Source: sourceConfig(), Refresh: cacheTime}
	cfg.Source.Everybody = everything
	cfg.JWKS = serveHTTP(t, r, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
			base64.RawURLEncoding.EncodeToString(public))
	})
	n := ofSource(t, r.addr)(jwt.New(cfg))
	n.password, err = gojwt.NewWithClaims(gojwt.SigningMethodEdDSA,
		gojwt.MapClaims{"sub": "ann", "exp": time.Now().Add(time.Hour).Unix()}).SignedString(private)
	require.NoError(t, err)
	return n
}

func ldapSource(t *testing.T, r *router) neighbour {
	server := testservers.Slapd(t, `dn: dc=example,dc=com
objectClass: domain
dc: example

dn: uid=ann,dc=example,dc=com
objectClass: inetOrgPerson
uid: ann
cn: Ann
sn: A
userPassword: secret

dn: cn=devices,dc=example,dc=com
objectClass: groupOfNames
cn: devices
member: uid=ann,dc=example,dc=com
`)
	return ofSource(t, "ldap")(ldap.New(ldap.Config{
		URL: "ldap://" + r.leadTo(server.Addr()), Source: sourceConfig(),
		BindDN: testservers.LDAPAdmin, BindPassword: testservers.LDAPAdminPassword,
		BaseDN: testservers.LDAPSuffix, GroupBaseDN: testservers.LDAPSuffix,
		Groups: map[string][]acl.Rule{"devices": everything},
	}))
}

func openDatabase(t *testing.T, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func createUser(t *testing.T, db *sql.DB) {
	for _, statement := range []string{
		"CREATE TABLE auth (username VARCHAR(99), password VARCHAR(99), allow SMALLINT)",
		"CREATE TABLE acl (username VARCHAR(99), topic VARCHAR(99), access SMALLINT)",
		"INSERT INTO auth VALUES ('ann', 'secret', 1)",
		"INSERT INTO acl VALUES ('ann', 'out/#', 3)",
	} {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
}

func mysqlSource(t *testing.T, r *router) neighbour {
	dsn := func(addr string) string { return "root@tcp(" + addr + ")/shoal" }
	server := testservers.MariaDB(t)
	createUser(t, openDatabase(t, "mysql", dsn(server.Addr())))
	return ofSource(t, "mysql")(mysql.New(mysql.Config{
		DSN: dsn(r.leadTo(server.Addr())), Source: sourceConfig(),
	}))
}

func postgresDSN(addr string) string {
	return "postgres://postgres@" + addr + "/postgres?sslmode=disable"
}

func postgresSource(t *testing.T, r *router) neighbour {
	server := testservers.Postgres(t)
	createUser(t, openDatabase(t, "pgx", postgresDSN(server.Addr())))
	return ofSource(t, "postgres")(authpostgres.New(authpostgres.Config{
		DSN: postgresDSN(r.leadTo(server.Addr())), Source: sourceConfig(),
	}))
}

func redisSource(t *testing.T, r *router) neighbour {
	server := testservers.Redis(t)
	for _, command := range [][]string{
		{"HSET", "comqtt:auth", "ann", `'{"password":"secret","allow":true}'`},
		{"HSET", "comqtt:acl:ann", "out/#", "3"},
	} {
		_, err := server.Redis(command...)
		require.NoError(t, err)
	}
	return ofSource(t, "redis")(authredis.New(authredis.Config{
		URL: "redis://" + r.leadTo(server.Addr()), Source: sourceConfig(),
	}))
}

func ofBridge(b shoal.Bridge, arrived func() []string) neighbour {
	return neighbour{
		options: []shoal.Option{shoal.WithAnonymous(), shoal.WithMemoryOnly(), shoal.WithBridge(b)},
		arrived: arrived, named: b.Name(),
	}
}

// inbox collects payloads.
type inbox struct {
	mu       sync.Mutex
	payloads []string
}

func (in *inbox) add(payload []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.payloads = append(in.payloads, string(payload))
}

func (in *inbox) all() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.payloads
}

// repeat calls fn on a goroutine until the test ends.
func repeat(t *testing.T, fn func(context.Context)) {
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			fn(t.Context())
		}
	})
	t.Cleanup(running.Wait)
}

// advertised is a listener that tells another address.
type advertised struct {
	net.Listener
	addr net.Addr
}

func (l advertised) Addr() net.Addr { return l.addr }

func kafkaBridge(t *testing.T, r *router) neighbour {
	server, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "out"),
		kfake.ListenFn(func(network, address string) (net.Listener, error) {
			l, err := net.Listen(network, address)
			if err != nil {
				return nil, err
			}
			addr, err := net.ResolveTCPAddr("tcp", r.leadTo(l.Addr().String()))
			return advertised{l, addr}, err
		}))
	require.NoError(t, err)
	t.Cleanup(server.Close)
	reader, err := kgo.NewClient(kgo.SeedBrokers(r.addr), kgo.ConsumeTopics("out"),
		kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, r.target)
		}))
	require.NoError(t, err)
	t.Cleanup(reader.Close)
	var in inbox
	repeat(t, func(ctx context.Context) {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { in.add(r.Value) })
	})
	return ofBridge(kafka.New(kafka.Config{
		Brokers: []string{r.addr}, Timeout: timeout,
		Out: []kafka.Out{{Filters: []string{"out/#"}, Topic: "out"}},
	}), in.all)
}

func mqttBridge(t *testing.T, r *router) neighbour {
	var in inbox
	addr := fmt.Sprint("127.0.0.1:", testports.Reserve(t, 1)[0])
	far := startBroker(t, shoal.WithAnonymous(), shoal.WithMemoryOnly(), shoal.WithListen("tcp://"+addr))
	sub, err := far.Subscribe(t.Context(), []string{"out/#"}, shoal.SubscribeOptions{Name: "all", QoS: 1})
	require.NoError(t, err)
	repeat(t, func(ctx context.Context) {
		if m, err := sub.Next(ctx); err == nil {
			in.add(m.Payload)
		}
	})
	return ofBridge(mqtt.New(mqtt.Config{
		Addresses: []string{"tcp://" + r.leadTo(addr)}, ClientID: "bridge",
		KeepAlive: timeout, ConnectTimeout: timeout,
		Out: []mqtt.Rule{{Filter: "out/#", QoS: 1}},
	}), in.all)
}

func postgresBridge(t *testing.T, r *router) neighbour {
	server := testservers.Postgres(t)
	db := openDatabase(t, "pgx", postgresDSN(server.Addr()))
	return ofBridge(postgres.New(postgres.Config{
		DSN: postgresDSN(r.leadTo(server.Addr())), Table: "readings", Filters: []string{"out/#"},
		Timeout: timeout,
	}), func() (payloads []string) {
		var list []byte
		const query = "SELECT json_agg(encode(payload, 'escape')) FROM readings"
		if db.QueryRowContext(t.Context(), query).Scan(&list) == nil { // the table may not exist yet
			_ = json.Unmarshal(list, &payloads)
		}
		return payloads
	})
}

func webhookBridge(t *testing.T, r *router) neighbour {
	var in inbox
	url := serveHTTP(t, r, func(w http.ResponseWriter, req *http.Request) {
		var batch webhook.Batch
		if json.NewDecoder(req.Body).Decode(&batch) != nil {
			w.WriteHeader(http.StatusServiceUnavailable) // the router has cut the request
		}
		for _, item := range batch.Items {
			in.add(item.Message.Payload)
		}
	})
	return ofBridge(webhook.New(webhook.Config{
		URL: url, Filters: []string{"out/#"},
		Timeout: timeout, RetryLongest: timeout,
	}), in.all)
}

func redisStore(t *testing.T, r *router) neighbour {
	store := redis.Open("redis://" + r.leadTo(testservers.Redis(t).Addr()))
	return neighbour{
		options: []shoal.Option{shoal.WithAnonymous(), shoal.WithStorage(store)},
		named:   "the store has failed: ", mayDisconnect: true,
	}
}
