package inspect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

const (
	// answerTimeout is how long a node has for a page or its status.
	answerTimeout = time.Second
	// readTimeout is how long a question about one client may take, and actionTimeout a change.
	readTimeout   = 2 * time.Second
	actionTimeout = 15 * time.Second
)

// Inspector answers for the cluster of one broker. All methods may be called concurrently.
type Inspector struct {
	b       *engine.Broker
	cluster *engine.Cluster // nil without a cluster
	pacer   pacer

	clients       list[sessionQuery, monitor.Client]
	subscriptions list[SubscriptionQuery, monitor.ClientSubscription]
	filters       list[FilterQuery, FilterCount]
	groups        list[FilterQuery, SharedGroup]

	owner       call[string, placement]
	client      call[clientRequest, monitor.ClientDetail]
	queue       call[partRequest[QueueQuery], part[monitor.QueuedMessage]]
	explain     call[ExplainRequest, Explanation]
	mayPublish  call[ExplainRequest, Finding]
	status      call[none, statusAnswer]
	disconnect  call[disconnectRequest, none]
	delete      call[string, none]
	clear       call[string, int]
	subscribe   call[subscriptionRequest, none]
	unsubscribe call[subscriptionRequest, bool]
	drain       call[int, none]
	send        call[sendRequest, none]
	revoke      call[access.User, none]
	consumers   call[uint64, consumersAnswer]
	poll        call[pollRequest, pollAnswer]
	histories   call[[]string, map[string]monitor.History]

	undrain     call[none, none]
	formerDrops call[none, map[string]uint64]
	ranked      call[rankRequest, part[monitor.Client]]
	load        call[loadRequest, nodeLoad]
	candidates  call[candidatesRequest, []string]
	redirect    call[redirectRequest, int]
	progress    call[bool, RebalanceStatus]
	inventory   call[none, inventory.Node]
	settings    call[none, []inventory.Setting]
	samples     call[time.Time, []inventory.Sample]

	letters    letterCalls
	rates      rateMeter
	order      sorted.Listing[orderOf, rank]
	rebalancer rebalancer
	timeline   timeline
	describers describers
}

type none struct{}

// New returns the Inspector of a broker that has not been started.
func New(b *engine.Broker) *Inspector {
	in := &Inspector{b: b, cluster: b.Cluster()}
	in.clients = newList(in, "clients", in.serveClients, mergeClients)
	in.subscriptions = newList(in, "subscriptions", in.serveSubscriptions, mergeSubscriptions)
	in.filters = newList(in, "filters", in.serveFilters, mergeFilters)
	in.groups = newList(in, "groups", in.serveGroups, mergeGroups)
	in.owner = handle(in, "owner", in.serveOwner)
	in.client = handle(in, "client", in.serveClient)
	in.queue = handle(in, "queue", in.serveQueue)
	in.explain = handle(in, "explain", in.serveExplain)
	in.mayPublish = handle(in, "may publish", in.serveMayPublish)
	in.status = handle(in, "status", in.serveStatus)
	in.disconnect = handle(in, "disconnect", in.serveDisconnect)
	in.delete = handle(in, "delete session", in.serveDelete)
	in.clear = handle(in, "clear queue", in.serveClear)
	in.subscribe = handle(in, "subscribe", in.serveSubscribe)
	in.unsubscribe = handle(in, "unsubscribe", in.serveUnsubscribe)
	in.drain = handle(in, "drain", in.serveDrain)
	in.poll = handle(in, "trace", in.servePoll)
	in.histories = handle(in, "histories", in.serveHistories)
	in.undrain = handle(in, "undrain", in.serveUndrain)
	in.formerDrops = handle(in, "former drops", in.serveFormerDrops)
	in.ranked = handle(in, "ranked clients", in.serveRanked)
	in.load = handle(in, "load", in.serveLoad)
	in.candidates = handle(in, "candidates", in.serveCandidates)
	in.redirect = handle(in, "redirect", in.serveRedirect)
	in.progress = handle(in, "rebalance", in.serveProgress)
	in.inventory = handle(in, "inventory", in.serveInventory)
	in.settings = handle(in, "settings", in.serveSettings)
	in.samples = handle(in, "samples", in.serveSamples)
	in.revoke = handle(in, revokeName, in.serveRevoke)
	in.consumers = handle(in, consumersName, in.serveConsumers)
	in.send = handle(in, sendName, in.serveSend)
	in.handleDeadLetters()
	in.timeline.wanted = make(chan struct{})
	return in
}

// call sends a request to a node, which may be this one. If the node does not answer, the error is
// a *silence.
type call[Request, Answer any] func(ctx context.Context, node string, r Request) (Answer, error)

// silence is the error of a call that has got no answer.
type silence struct{ err error }

func (s *silence) Error() string {
	switch {
	case errors.Is(s.err, context.DeadlineExceeded):
		return "no answer in time"
	case errors.Is(s.err, errs.ErrNodeLost):
		return "it is not a member of the cluster at present"
	}
	return s.err.Error()
}

func (s *silence) Unwrap() error { return s.err }

// isInDoubt reports whether a request may have been sent, and has got no answer. Its node has
// probably failed.
func isInDoubt(err error) bool {
	_, silent := errors.AsType[*silence](err)
	return silent
}

// UnansweredError is the internal form of shoal.UnansweredError.
type UnansweredError struct{ Nodes []Unanswered }

// Error implements error.
func (e *UnansweredError) Error() string {
	var texts []string
	for _, n := range e.Nodes {
		texts = append(texts, fmt.Sprintf("node %s did not answer: %s", n.Node, n.Reason))
	}
	return "shoal: " + strings.Join(texts, "; ")
}

// answer is what a node sends back.
type answer[T any] struct {
	Result T
	Error  *remoteError `json:",omitempty"`
}

// requestPrefix starts the names of the requests of this package.
const requestPrefix = "inspect/"

// handle makes serve answer the requests of a name, and returns the function that sends them.
func handle[Request, Answer any](in *Inspector, name string,
	serve func(context.Context, Request) (Answer, error),
) call[Request, Answer] {
	name = requestPrefix + name
	if in.cluster != nil {
		in.cluster.Handle(name, func(ctx context.Context, _ string, data []byte) ([]byte, error) {
			var r Request
			if err := json.Unmarshal(data, &r); err != nil {
				return nil, err
			}
			result, err := serve(ctx, r)
			if err != nil && ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return json.Marshal(answer[Answer]{result, encodeError(err)})
		})
	}
	return func(ctx context.Context, node string, r Request) (Answer, error) {
		if node == in.b.NodeName() {
			return serve(ctx, r)
		}
		var a answer[Answer]
		data, err := json.Marshal(r)
		if err == nil {
			data, err = in.cluster.Ask(ctx, node, name, data)
		}
		if err == nil {
			err = json.Unmarshal(data, &a)
		}
		switch {
		case err != nil:
			return a.Result, &silence{err}
		case a.Error != nil:
			return a.Result, a.Error.decode()
		}
		return a.Result, nil
	}
}

// askNode sends a request to one node that belongs to the cluster.
func askNode[Request, Answer any](ctx context.Context, in *Inspector, node string,
	ask call[Request, Answer], r Request,
) (a Answer, err error) {
	err = &silence{errs.ErrNodeLost}
	if slices.Contains(in.members(), node) {
		a, err = ask(ctx, node, r)
	}
	if _, silent := errors.AsType[*silence](err); silent {
		err = cmp.Or[error](ctx.Err(), &UnansweredError{[]Unanswered{unanswered(node, err)}})
	}
	return a, err
}

// sentinels are the errors that keep their identity on the way between two nodes, by their names in
// the format.
var sentinels = map[string]error{
	"invalid argument": errs.ErrInvalidArgument, "no session": errs.ErrNoSession,
	"not connected": errs.ErrNotConnected, "not serving": errs.ErrNotServing,
	"busy": engine.ErrSessionBusy,
}

// remoteError is an error of another node.
type remoteError struct {
	Text       string
	Sentinel   string             `json:",omitempty"`
	ReasonCode packets.ReasonCode `json:",omitempty"` // of an *errs.Error, whose Err is Text
	Reason     string             `json:",omitempty"`
}

func encodeError(err error) *remoteError {
	if err == nil {
		return nil
	}
	remote := &remoteError{Text: err.Error()}
	if e, ok := errs.As[*errs.Error](err); ok {
		remote = &remoteError{ReasonCode: e.ReasonCode, Reason: e.Reason}
		if e.Err != nil {
			remote.Text = e.Err.Error()
		}
	}
	for name, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			remote.Sentinel = name
		}
	}
	return remote
}

func (e *remoteError) decode() error {
	switch {
	case e.ReasonCode == 0:
		return e
	case e.Text == "":
		return &errs.Error{ReasonCode: e.ReasonCode, Reason: e.Reason}
	}
	return &errs.Error{ReasonCode: e.ReasonCode, Reason: e.Reason, Err: e}
}

func (e *remoteError) Error() string { return e.Text }

func (e *remoteError) Unwrap() error { return sentinels[e.Sentinel] }

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errs.ErrInvalidArgument, fmt.Sprintf(format, args...))
}

// begin returns an error if an operation cannot start. That includes a node that does not serve,
// because what it knows of sessions, messages and bans may be old.
func (in *Inspector) begin(ctx context.Context) error {
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	return in.b.AwaitCurrent(ctx)
}

// beginLocal is start for an operation on the nodes themselves, or one that shows what each node
// has and names those that do not answer. An operator needs these to repair a cluster, so they work
// on a node that does not serve.
func (in *Inspector) beginLocal(ctx context.Context) error {
	if err := in.b.AwaitRunning(ctx); err != nil {
		return err
	}
	return ctx.Err()
}

// report returns what the Replicator knows about the cluster.
func (in *Inspector) report() membership.Report {
	if in.cluster != nil {
		if r, ok := in.cluster.Replicator().(membership.Reporter); ok {
			return r.Report()
		}
	}
	return membership.Report{}
}

// members returns the nodes that may have sessions, sorted by name. They include this one, unless
// it is a witness.
func (in *Inspector) members() []string {
	if in.isWitness() {
		return in.cluster.OtherMembers()
	}
	names := []string{in.b.NodeName()}
	if in.cluster != nil {
		names = append(names, in.cluster.OtherMembers()...)
	}
	slices.Sort(names)
	return names
}

func (in *Inspector) isWitness() bool { return in.cluster != nil && in.cluster.IsWitness() }

// witnesses returns the witnesses that have joined the cluster, and this node if it is one.
func (in *Inspector) witnesses() (names []string) {
	if in.isWitness() {
		names = append(names, in.b.NodeName())
	}
	for _, n := range in.report().Nodes {
		if n.Node.IsWitness() && n.Node.Incarnation != 0 && n.Node.Name != in.b.NodeName() {
			names = append(names, n.Node.Name)
		}
	}
	return names
}

// checkNode returns ErrUnknownNode unless a node belongs to the cluster. It may be missing.
func (in *Inspector) checkNode(name string) error {
	known := in.members()
	for _, n := range in.report().Nodes {
		known = append(known, n.Node.Name)
	}
	slices.Sort(known)
	switch {
	case slices.Contains(known, name):
		return nil
	case in.cluster == nil:
		return fmt.Errorf("%w: %q; this broker has no cluster", errs.ErrUnknownNode, name)
	}
	return fmt.Errorf("%w: %q; the nodes are %s", errs.ErrUnknownNode, name,
		strings.Join(slices.Compact(known), ", "))
}

// unanswered describes the error of a call.
func unanswered(node string, err error) Unanswered {
	return Unanswered{Node: node, Reason: (&silence{err}).Error()}
}

// withAnswerTimeout limits a wait to answerTimeout. If ctx ends sooner, it leaves the caller a part
// of the time, to return the answers that have come.
func withAnswerTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := answerTimeout
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, max(time.Until(end)*3/4, answerTimeout/10))
	}
	return context.WithTimeout(ctx, timeout)
}

// result is the outcome of a call to one of several nodes.
type result[Answer any] struct {
	node   string
	answer Answer
	err    error
	took   time.Duration
}

// askAll sends a request to several nodes at the same time, and waits for up to answerTimeout.
func askAll[Request, Answer any](ctx context.Context, nodes []string, ask call[Request, Answer],
	r Request,
) []result[Answer] {
	ctx, cancel := withAnswerTimeout(ctx)
	defer cancel()
	return askEach(ctx, nodes, ask, r)
}

// scanTimeout is how long a node has for a request for which it may examine all its sessions.
const scanTimeout = 10 * time.Second

// askEach is askAll without a time limit of its own.
func askEach[Request, Answer any](ctx context.Context, nodes []string, ask call[Request, Answer],
	r Request,
) []result[Answer] {
	results := make([]result[Answer], len(nodes))
	began := time.Now()
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			a, err := ask(ctx, node, r)
			results[i] = result[Answer]{node, a, err, time.Since(began)}
		})
	}
	wg.Wait()
	return results
}

// placement says which node owns a session, as far as one node has applied the log.
type placement struct {
	Owner string // "" if there is no session
	Epoch uint64
}

func (in *Inspector) serveOwner(_ context.Context, clientID string) (p placement, _ error) {
	if !in.cluster.IsUp() {
		return p, errs.ErrNotServing
	}
	if placed := in.cluster.State().Placement(clientID); placed != nil {
		p = placement{placed.Owner, placed.Epoch}
	}
	return p, nil
}

// findOwner returns the owner node of a session. If this node knows none, it asks the others: the
// client may have got its CONNACK from a node that has applied more of the log.
func (in *Inspector) findOwner(ctx context.Context, clientID string) (string, error) {
	if in.cluster == nil {
		return "", nil
	}
	latest, _ := in.serveOwner(ctx, clientID)
	if latest.Owner != "" {
		return latest.Owner, nil
	}
	var silent []Unanswered
	for _, r := range askAll(ctx, in.members(), in.owner, clientID) {
		if r.err != nil {
			silent = append(silent, unanswered(r.node, r.err))
		} else if r.answer.Owner != "" && r.answer.Epoch >= latest.Epoch {
			latest = r.answer
		}
	}
	switch {
	case latest.Owner != "":
		return latest.Owner, nil
	case len(silent) > 0 && !in.cluster.Serving(): // what this node knows may be old
		return "", &UnansweredError{silent}
	}
	return "", errs.ErrNoSession
}

// actOnOwner is askOwner for a request that only a node which serves may make.
func actOnOwner[Request, Answer any](ctx context.Context, in *Inspector, clientID string,
	limit time.Duration, ask call[Request, Answer], r Request,
) (a Answer, err error) {
	if err := in.begin(ctx); err != nil {
		return a, err
	}
	return askOwner(ctx, in, clientID, limit, ask, r)
}

// askOwner sends a request to the owner node of a session. While the session moves or fails over,
// it tries again, for up to limit.
func askOwner[Request, Answer any](ctx context.Context, in *Inspector, clientID string,
	limit time.Duration, ask call[Request, Answer], r Request,
) (a Answer, err error) {
	if err := in.beginLocal(ctx); err != nil {
		return a, err
	}
	if err := checkText("the ClientID", clientID); err != nil {
		return a, err
	}
	if clientID == "" {
		return a, invalid("the ClientID is empty")
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var owner string
	for again := true; again; {
		owner, err = in.findOwner(limited, clientID)
		if err == nil {
			a, err = ask(limited, owner, r)
		}
		again = (errors.Is(err, engine.ErrSessionBusy) || isInDoubt(err)) &&
			syncx.Sleep(limited, membership.CallRetryInterval)
	}
	_, silent := errors.AsType[*silence](err)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		err = ctx.Err()
	case errors.Is(err, errs.ErrNoSession), errors.Is(err, errs.ErrNotConnected):
		err = fmt.Errorf("%w: %q", err, clientID)
	case errors.Is(err, engine.ErrSessionBusy):
		const reason = "the session is moving or failing over"
		err = &UnansweredError{[]Unanswered{{Node: owner, Reason: reason}}}
	case silent, errors.Is(err, context.DeadlineExceeded):
		err = &UnansweredError{[]Unanswered{unanswered(owner, err)}}
	}
	return a, err
}

// checkText returns an error unless a text is a string of MQTT [MQTT-1.5.4-1] [MQTT-1.5.4-2]. JSON
// would change any other.
func checkText(what, text string) error {
	if len(text) > 65535 || strings.ToValidUTF8(text, "") != text || strings.ContainsRune(text, 0) {
		return invalid("%s must be UTF-8 without U+0000, of at most 65,535 bytes", what)
	}
	return nil
}
