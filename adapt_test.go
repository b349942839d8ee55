package shoal

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/packets"
)

// fill gives every exported field below v a value that is not zero. Numbers differ from each
// other, except for enumerations, which get 1.
func fill(v reflect.Value, next *int64) {
	*next++
	switch {
	case !v.CanSet():
	case v.Kind() == reflect.Uint8:
		v.SetUint(1)
	case v.CanInt():
		v.SetInt(*next)
	case v.CanUint():
		v.SetUint(uint64(*next))
	case v.CanFloat():
		v.SetFloat(float64(*next))
	case v.Kind() == reflect.String:
		v.SetString(fmt.Sprint("s", *next))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), next)
	case v.Kind() == reflect.Array:
		fill(v.Index(v.Len()-1), next)
	case v.Kind() == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, next)
		fill(value, next)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fill(field, next)
		}
	}
}

// requireCopiesAll checks that the result of convert has the fields and values of its argument.
func requireCopiesAll[From, To any](t *testing.T, convert func(*From) To, except ...string) {
	t.Helper()
	from := new(From)
	fill(reflect.ValueOf(from).Elem(), new(int64))
	want, err := json.Marshal(from)
	require.NoError(t, err)
	got, err := json.Marshal(convert(from))
	require.NoError(t, err)
	var before, after map[string]any
	require.NoError(t, errors.Join(json.Unmarshal(want, &before), json.Unmarshal(got, &after)))
	for _, field := range except {
		delete(before, field)
		delete(after, field)
	}
	require.Equal(t, before, after, "%T", from)
}

func TestConversionsCopyEveryField(t *testing.T) {
	requireCopiesAll(t, (*Message).receivedToEngine, "OnBehalfOf")
	requireCopiesAll(t, publicMessage, "OnBehalfOf")
	requireCopiesAll(t, (*Durabilities).toEngine)
	requireCopiesAll(t, (*Limits).toEngine)
	requireCopiesAll(t, (*ClientLimits).toEngine)
	requireCopiesAll(t, (*ConnectionLimits).toEngine)
	requireCopiesAll(t, (*RateLimits).toEngine)
	requireCopiesAll(t, (*Refusal).toEngine)
	requireCopiesAll(t, func(c *monitor.Client) Client { return publicListedClient(*c) })
	requireCopiesAll(t, func(s *monitor.ClientSubscription) ClientSubscription {
		return publicClientSubscription(*s)
	})
	requireCopiesAll(t, func(m *monitor.QueuedMessage) QueuedMessage { return publicQueuedMessage(*m) })
	requireCopiesAll(t, func(l *inspect.DeadLetter) DeadLetter { return publicDeadLetter(*l) })
}

// Each reason of package metrics has its row there, and a public constant with the same name and
// value. The alert rule has the reasons that alert.
func TestDropReasons(t *testing.T) {
	find := func(path, pattern string) map[string]string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		found := make(map[string]string)
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			found[m[1]] = m[2]
		}
		return found
	}
	const constant = `(Drop\w+) +DropReason = "(\w+)"`
	reasons := find("internal/base/metrics/drop.go", constant)
	require.Equal(t, reasons, find("message.go", constant), "the constants in message.go")
	require.Len(t, metrics.Drops, len(reasons), "the rows of metrics.Drops")
	var alerting []string
	for reason, info := range metrics.Drops {
		if info.Alerts {
			alerting = append(alerting, string(reason))
		}
	}
	rule := find("examples/deploy/monitoring/alerts.yml", `(ShoalMessagesDropped)\n.*reason=~"(.*?)"`)
	require.ElementsMatch(t, alerting, strings.Split(rule["ShoalMessagesDropped"], "|"), "alerts.yml")
}

// The adapters convert enumerations by their values.
func TestConstantsEqualTheInternalOnes(t *testing.T) {
	for public, internal := range map[any]any{
		BridgeWaiting:     wiring.BridgeWaiting,
		BridgeStandby:     wiring.BridgeStandby,
		BridgeRunning:     wiring.BridgeRunning,
		BridgeFailed:      wiring.BridgeFailed,
		BridgeStopped:     wiring.BridgeStopped,
		RetryNever:        deadletters.RetryNever,
		RetryInDoubt:      deadletters.RetryInDoubt,
		RetryAlways:       deadletters.RetryAlways,
		QueueWait:         limits.QueueWait,
		QueueDropNewest:   limits.QueueDropNewest,
		QueueDropOldest:   limits.QueueDropOldest,
		DurabilityDefault: ack.DurabilityDefault,
		DurabilityMemory:  ack.DurabilityMemory,
		DurabilityQuorum:  ack.DurabilityQuorum,
		DurabilityFsync:   ack.DurabilityFsync,
		SharedLocalFirst:  sharing.LocalFirst,
		SharedRoundRobin:  sharing.RoundRobin,
		SharedRandom:      sharing.Random,
		SharedSticky:      sharing.Sticky,
		SharedByClient:    sharing.ByClient,
		SharedLeastLoaded: sharing.LeastLoaded,
		RateWait:          limits.RateWait,
		RateRefuse:        limits.RateRefuse,
		RateDisconnect:    limits.RateDisconnect,
		ActionPublish:     access.ActionPublish,
		ActionSubscribe:   access.ActionSubscribe,
		SessionsInLog:     membership.SessionsInLog,
		SessionsInStore:   membership.SessionsInStore,
		AttributeRun:      membership.AttributeRun,
		AttributeSessions: membership.AttributeSessions,
		DefaultDrainRate:  engine.DefaultDrainRate,
	} {
		require.EqualValues(t, internal, public)
	}
}

func TestErrorsMatchOnBothSides(t *testing.T) {
	wrap := func(err error) error {
		return fmt.Errorf("outer: %w", errors.Join(errors.New("other"), err))
	}
	t.Run("leaving the broker", func(t *testing.T) {
		internal := &errs.Error{ReasonCode: packets.Banned, Reason: "why", Err: ErrClosed}
		require.Equal(t, reflect.TypeFor[*Error](), reflect.TypeOf(publicError(internal)))
		found, ok := errors.AsType[*Error](publicError(wrap(internal)))
		require.True(t, ok)
		require.Equal(t, &Error{ReasonCode: packets.Banned, Reason: "why", Err: ErrClosed}, found)

		require.Equal(t, &HeldBack{For: time.Second}, publicError(&errs.HeldBack{For: time.Second}))
	})
	t.Run("entering the broker", func(t *testing.T) {
		found, ok := errs.As[*errs.Error](wrap(&Error{ReasonCode: packets.Banned}))
		require.True(t, ok)
		require.Equal(t, packets.Banned, found.ReasonCode)

		held, ok := errs.As[*errs.HeldBack](wrap(&HeldBack{For: time.Second}))
		require.True(t, ok)
		require.Equal(t, time.Second, held.For)

		_, ok = errs.As[*errs.Error](wrap(ErrClosed))
		require.False(t, ok)
	})
	t.Run("the outermost counts", func(t *testing.T) {
		inner, outer := packets.Banned, packets.ServerBusy
		require.Equal(t, outer, ReasonCodeOf(
			&Error{ReasonCode: outer, Err: &errs.Error{ReasonCode: inner}}, 0))
		require.Equal(t, outer, ReasonCodeOf(
			&errs.Error{ReasonCode: outer, Err: &Error{ReasonCode: inner}}, 0))
	})
}

// Package reshape converts these types, and would panic or mix up fields if they differed.
func TestReshapedTypesHaveTheSameFields(t *testing.T) {
	require.NoError(t, errors.Join(
		reshape.Check[Limits, limits.Limits](),
		reshape.Check[ConnectionLimits, limits.ConnectionLimits](),
		reshape.Check[RateLimits, limits.RateLimits](),
		reshape.Check[Durabilities, ack.Durabilities](),
		reshape.Check[Metrics, metrics.Snapshot](),
		reshape.Check[BridgeStatus, wiring.BridgeStatus](),
		reshape.Check[ClientQuery, inspect.ClientQuery](),
		reshape.Check[QueueQuery, inspect.QueueQuery](),
		reshape.Check[DeadLetterQuery, inspect.DeadLetterQuery](),
		reshape.Check[DeadLetterCounts, inspect.DeadLetterCounts](),
		reshape.Check[SubscriptionQuery, inspect.SubscriptionQuery](),
		reshape.Check[FilterQuery, inspect.FilterQuery](),
		reshape.Check[RetainedQuery, inspect.RetainedQuery](),
		reshape.Check[ClientDetail, monitor.ClientDetail](),
		reshape.Check[SharedGroup, inspect.SharedGroup](),
		reshape.Check[ClusterStatus, inspect.ClusterStatus](),
		reshape.Check[RebalanceStatus, inspect.RebalanceStatus](),
		reshape.Check[UnansweredError, inspect.UnansweredError](),
		reshape.Check[Explanation, inspect.Explanation](),
		reshape.Check[TraceEvent, monitor.TraceEvent](),
		reshape.Check[ClusterReport, membership.Report](),
	))
}

// nilStorage has all interfaces of a Storage. Their methods panic, except those that New calls.
type nilStorage struct {
	PagedFencedStorage
	Opener
	FullTeller
	RoomTeller
	DiskTeller
	VolatileTeller
	DegradedTeller
	StorageAdviser
	StorageWarner
	RunTeller
	FailoverTeller
	ShardedStorage
	Syncer
	shared, paged bool
}

func (s nilStorage) Shared() bool       { return s.shared }
func (s nilStorage) Paged(Storage) bool { return s.paged }

// nilCluster has the interfaces of a Cluster, with methods that panic.
type nilCluster struct {
	Cluster
	Yielder
	Reporter
	NodeRemover
	Timekeeper
}

func TestAdaptersPassOnNoPanic(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for _, adapt := range []func() any{
		func() any { return engineStorage(nilStorage{}, log) },
		func() any { return engineStorage(nilStorage{shared: true}, log) },
		func() any { return engineStorage(nilStorage{shared: true, paged: true}, log) },
		func() any { return guardCluster(nilCluster{}, log) },
		func() any { return guardedMachine{nil, guardCluster(nilCluster{}, log), func(bool) {}} },
	} {
		for m := range reflect.TypeOf(adapt()).Methods() {
			args := []reflect.Value{reflect.ValueOf(adapt())}
			for i := 1; i < m.Type.NumIn(); i++ {
				args = append(args, reflect.Zero(m.Type.In(i)))
			}
			for _, result := range m.Func.Call(args) {
				if result.Type() == reflect.TypeFor[error]() {
					require.False(t, result.IsNil(), "%T.%s reports success", adapt(), m.Name)
				}
			}
		}
	}
}

func TestCallbacksOfTLSPassOnNoPanic(t *testing.T) {
	faulty := &tls.Config{
		GetCertificate:        func(*tls.ClientHelloInfo) (*tls.Certificate, error) { panic("fault") },
		VerifyConnection:      func(tls.ConnectionState) error { panic("fault") },
		VerifyPeerCertificate: func([][]byte, [][]*x509.Certificate) error { panic("fault") },
	}
	c, err := guard.TLS(&tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return faulty, nil },
	}).GetConfigForClient(nil)
	require.NoError(t, err)
	require.Nil(t, c.GetClientCertificate)
	_, err = c.GetCertificate(nil)
	require.ErrorContains(t, err, "fault")
	require.ErrorContains(t, c.VerifyConnection(tls.ConnectionState{}), "fault")
	require.ErrorContains(t, c.VerifyPeerCertificate(nil, nil), "fault")
}
