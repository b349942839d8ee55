package shoal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// hooks has the registered hooks, by event.
type hooks struct {
	connect       []ConnectInterceptor
	subscribe     []SubscribeInterceptor
	publish       []PublishInterceptor
	deliver       []DeliverInterceptor
	will          []WillInterceptor
	connected     []ConnectObserver
	disconnect    []DisconnectObserver
	subscribed    []SubscriptionObserver
	unsubscribe   []UnsubscriptionObserver
	published     []PublishObserver
	session       []SessionObserver
	dropped       []DropObserver
	bridge        []BridgeObserver
	acknowledged  []AcknowledgeObserver
	willPublished []WillObserver
	retained      []RetainedObserver
	node          []NodeObserver
	reserved      []string  // see TopicReserver
	services      []Service // see ServiceHook
	copies        []access.Copies
}

// addHooks registers the values of WithHook.
func (b *Broker) addHooks() error {
	var all []error
	for _, h := range partsOf(b).cfg.hooks {
		found, err := partsOf(b).hooks.add("WithHook", h)
		if _, isOptional := h.(OptionalHooks); err == nil && !found && !isOptional {
			err = fmt.Errorf("shoal: WithHook: %T has no method of a hook interface, such as Connected or InterceptPublish", h)
		}
		all = append(all, err)
	}
	return errors.Join(all...)
}

// add registers a value for the hooks that it implements, and reports whether there are any. It
// returns an error if the value has a method that looks like that of another hook.
//
// option is the name of the option that has the value.
func (h *hooks) add(option string, v any) (found bool, err error) {
	r := registration{option: option, value: v}
	take(&r, &h.connect)
	take(&r, &h.subscribe)
	take(&r, &h.publish)
	take(&r, &h.deliver)
	take(&r, &h.will)
	take(&r, &h.connected)
	take(&r, &h.disconnect)
	take(&r, &h.subscribed)
	take(&r, &h.unsubscribe)
	take(&r, &h.published)
	take(&r, &h.session)
	take(&r, &h.dropped)
	take(&r, &h.bridge)
	takeLater[AcknowledgedEvent](&r, &h.acknowledged)
	takeLater[WillEvent](&r, &h.willPublished)
	takeLater[RetainedEvent](&r, &h.retained)
	takeLater[NodeEvent](&r, &h.node)
	if hook, ok := v.(ServiceHook); ok {
		r.found = true
		h.services = append(h.services, hook.Services()...)
	}
	if copies, ok := v.(access.Copies); ok {
		r.found = true
		h.copies = append(h.copies, copies)
	}
	if hook, ok := v.(OptionalHooks); ok {
		for _, further := range hook.OptionalHooks() {
			found, err := h.add(option, further)
			r.found = r.found || found
			r.errs = append(r.errs, err)
		}
	}
	if reserver, ok := v.(TopicReserver); ok {
		r.found = true
		for _, level := range reserver.ReservedTopics() {
			if word, ok := strings.CutPrefix(level, "$"); !ok || naming.ValidateName(word) != nil {
				r.errs = append(r.errs, fmt.Errorf(`shoal: %s: %T reserves %q; use one level `+
					`that starts with "$"`, option, v, level))
			}
			h.reserved = append(h.reserved, level)
		}
	}
	return r.found, errors.Join(r.errs...)
}

// registration finds out which hook interfaces a value implements.
type registration struct {
	option string // for errors
	value  any
	found  bool
	errs   []error
}

// take adds the value to the list of the hook T if it implements T. If it does not, but has a
// method with the same name as that of T, the broker would never call the method, and take adds an
// error.
func take[T any](r *registration, list *[]T) {
	if t, ok := r.value.(T); ok {
		*list = append(*list, t)
		r.found = true
		return
	}
	t := reflect.TypeOf(r.value)
	if t == nil {
		return
	}
	withPointer := t
	if t.Kind() != reflect.Pointer {
		withPointer = reflect.PointerTo(t) // it also has the methods with a pointer receiver
	}
	hook := reflect.TypeFor[T]()
	has := methodsOfHooks(withPointer)
	for name, want := range methodsOfHooks(hook) { // there is one
		method, ok := has[name]
		if !ok {
			continue
		}
		parameters := slices.Collect(method.Ins())[1:] // without the receiver
		switch {
		case withPointer.Implements(hook):
			r.errs = append(r.errs, fmt.Errorf("shoal: %s: the method %s of %v has a pointer receiver: pass a pointer",
				r.option, name, t))
		case len(parameters) > 0: // otherwise the method has another purpose
			is := reflect.FuncOf(parameters, slices.Collect(method.Outs()), method.IsVariadic())
			r.errs = append(r.errs, fmt.Errorf("shoal: %s: the method %s of %v is a %v; for a %s it must be a %v",
				r.option, name, t, is, hook.Name(), want))
		}
	}
}

// takeLater is take for a hook that was added after a release. An application of that time may have
// a method with its name and another purpose. So a method is a mistake only if it takes the Event.
func takeLater[Event, T any](r *registration, list *[]T) {
	t := reflect.TypeOf(r.value)
	event := reflect.TypeFor[Event]()
	if t == nil {
		return
	}
	if t.Kind() != reflect.Pointer {
		t = reflect.PointerTo(t)
	}
	has := methodsOfHooks(t)
	for name := range methodsOfHooks(reflect.TypeFor[T]()) { // there is one
		if has[name] != nil && slices.ContainsFunc(slices.Collect(has[name].Ins()),
			func(in reflect.Type) bool { return in == event || in == reflect.PointerTo(event) }) {
			take(r, list)
		}
	}
}

// methodsOfHooks returns the types of the methods of t that have the name of a hook's method. The
// names are constants because the linker would otherwise keep all exported methods in the
// application.
func methodsOfHooks(t reflect.Type) map[string]reflect.Type {
	found := make(map[string]reflect.Type)
	add := func(m reflect.Method, ok bool) {
		if ok {
			found[m.Name] = m.Type
		}
	}
	add(t.MethodByName("InterceptConnect"))
	add(t.MethodByName("InterceptSubscribe"))
	add(t.MethodByName("InterceptPublish"))
	add(t.MethodByName("InterceptDeliver"))
	add(t.MethodByName("InterceptWill"))
	add(t.MethodByName("Connected"))
	add(t.MethodByName("Disconnected"))
	add(t.MethodByName("Subscribed"))
	add(t.MethodByName("Unsubscribed"))
	add(t.MethodByName("Published"))
	add(t.MethodByName("SessionEnded"))
	add(t.MethodByName("MessageDropped"))
	add(t.MethodByName("BridgeChanged"))
	add(t.MethodByName("MessageAcknowledged"))
	add(t.MethodByName("WillPublished"))
	add(t.MethodByName("RetainedChanged"))
	add(t.MethodByName("NodeChanged"))
	return found
}

// toEngine returns the functions with which the engine calls the hooks. Events without a hook get
// none, so that the engine does not prepare them.
func (h *hooks) toEngine() engine.Hooks {
	e := engine.Hooks{Reserved: h.reserved, Copies: h.copies}
	if len(h.connect) > 0 {
		e.InterceptConnect = h.interceptConnect
	}
	if len(h.subscribe) > 0 {
		e.InterceptSubscribe = h.interceptSubscribe
	}
	if len(h.publish) > 0 {
		e.InterceptPublish = h.interceptPublish
	}
	if len(h.deliver) > 0 {
		e.InterceptDeliver = h.interceptDeliver
	}
	if len(h.will) > 0 {
		e.InterceptWill = h.interceptWill
	}
	if len(h.connected) > 0 {
		e.Connected = h.observeConnected
	}
	if len(h.subscribed) > 0 {
		e.Subscribed = h.observeSubscribed
	}
	if len(h.unsubscribe) > 0 {
		e.Unsubscribed = h.observeUnsubscribed
	}
	for _, o := range h.disconnect {
		e.Disconnected = append(e.Disconnected,
			func(c engine.ClientInfo, code packets.ReasonCode, err error, after time.Duration) {
				o.Disconnected(DisconnectedEvent{
					Client: publicClient(&c), ReasonCode: code, Err: publicError(err), After: after,
					Number: 2*c.Number + 1,
				})
			})
	}
	for _, o := range h.published {
		e.Published = append(e.Published,
			func(c engine.ClientInfo, m engine.Message, packetID uint16, will bool) {
				o.Published(PublishedEvent{
					ClientID: c.ClientID, Will: will, Message: publicMessage(&m),
					Client: publicClient(&c), PacketID: packetID,
				})
			})
	}
	for _, o := range h.session {
		e.SessionEnded = append(e.SessionEnded, o.SessionEnded)
	}
	for _, o := range h.dropped {
		e.Dropped = append(e.Dropped, func(d metrics.DroppedEvent) {
			o.MessageDropped(DroppedEvent{
				ClientID: d.ClientID, TopicName: d.TopicName, QoS: d.QoS,
				Reason: DropReason(d.Reason),
			})
		})
	}
	e.WantsDrop = func(d metrics.DroppedEvent) bool {
		wants := func(o DropObserver) bool { return metrics.WantsDrop(o, d) }
		return slices.ContainsFunc(h.dropped, wants)
	}
	h.addStateObservers(&e)
	return e
}

// addStateObservers adds the observers of deliveries, wills, retained messages and nodes.
func (h *hooks) addStateObservers(e *engine.Hooks) {
	for _, o := range h.acknowledged {
		e.Acknowledged = append(e.Acknowledged,
			func(c engine.ClientInfo, m engine.Message, packetID uint16, group string) {
				o.MessageAcknowledged(AcknowledgedEvent{
					Client: publicClient(&c), Message: publicMessage(&m), PacketID: packetID,
					Group: group,
				})
			})
	}
	for _, o := range h.willPublished {
		e.WillPublished = append(e.WillPublished, func(c engine.ClientInfo, m engine.Message) {
			o.WillPublished(WillEvent{Client: publicClient(&c), Message: publicMessage(&m)})
		})
	}
	for _, o := range h.retained {
		e.RetainedChanged = append(e.RetainedChanged,
			func(m engine.Message, removed, expired bool) {
				o.RetainedChanged(RetainedEvent{
					Message: publicMessage(&m), Removed: removed, Expired: expired,
				})
			})
	}
	for _, o := range h.node {
		e.NodeChanged = append(e.NodeChanged, func(name string, up bool) {
			o.NodeChanged(NodeEvent{Name: name, Up: up})
		})
	}
}

func (h *hooks) interceptConnect(ctx context.Context, c engine.ClientInfo, p *packets.Connect,
	settings engine.ConnectSettings,
) (engine.ConnectSettings, error) {
	e := &ConnectEvent{
		Client: publicClient(&c), CleanStart: p.CleanStart,
		SessionExpiryInterval: settings.SessionExpiryInterval, KeepAlive: settings.KeepAlive,
		UserProperties:      p.Properties.UserProperties,
		ResponseInformation: settings.ResponseInformation,
	}
	if settings.Will != nil {
		e.Will = new(publicMessage(settings.Will))
	}
	for _, i := range h.connect {
		if err := i.InterceptConnect(ctx, e); err != nil {
			return settings, errs.FromAuth(err)
		}
	}
	settings = engine.ConnectSettings{
		SessionExpiryInterval: e.SessionExpiryInterval, KeepAlive: e.KeepAlive,
		ResponseInformation: e.ResponseInformation,
	}
	if e.Will != nil {
		settings.Will = new(e.Will.toEngine())
	}
	if len(e.Rewrites)+len(e.Subscriptions) > 0 {
		settings.Topics = &session.Topics{
			Subscriptions: slices.Clone(e.Subscriptions), HeadOf: naming.StreamHeadOf,
		}
		settings.Topics.SetRewrites(slices.DeleteFunc(slices.Clone(e.Rewrites),
			func(r *topics.Rewrite) bool { return r == nil }))
	}
	return settings, nil
}

func (h *hooks) interceptSubscribe(ctx context.Context, c engine.ClientInfo,
	sub packets.Subscription, user []packets.UserProperty,
) (packets.QoS, error) {
	e := &SubscribeEvent{Client: publicClient(&c), Subscription: sub, UserProperties: user}
	for _, i := range h.subscribe {
		if err := i.InterceptSubscribe(ctx, e); err != nil {
			return 0, errs.FromHook(err)
		}
	}
	return e.Subscription.QoS, nil
}

func (h *hooks) interceptPublish(ctx context.Context, c engine.ClientInfo, p *packets.Publish,
) (packets.QoS, error) {
	// A Message is large, so this copies its fields once in each direction.
	e := &PublishEvent{Client: publicClient(&c)}
	m := &e.Message
	m.TopicName, m.Payload, m.QoS, m.Retain = p.TopicName, p.Payload, p.QoS, p.Retain
	m.Properties = p.Properties
	m.Publisher, m.User = c.ClientID, c.Principal.User()
	if p.QoS > 0 {
		e.PacketID = p.PacketID
	}
	for _, i := range h.publish {
		if err := i.InterceptPublish(ctx, e); err != nil {
			return 0, errs.FromHook(err)
		}
		if e.consumed {
			return 0, engine.ErrConsumed
		}
	}
	p.TopicName, p.Payload, p.Retain = m.TopicName, m.Payload, m.Retain
	p.Properties = m.Properties
	return m.QoS, nil
}

func (h *hooks) interceptDeliver(ctx context.Context, clientID string, m engine.Message) error {
	e := &DeliverEvent{ClientID: clientID, Message: publicMessage(&m)}
	for _, i := range h.deliver {
		if err := i.InterceptDeliver(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

func (h *hooks) interceptWill(ctx context.Context, c engine.ClientInfo,
	m engine.Message,
) (engine.Message, error) {
	e := &PublishEvent{Client: publicClient(&c), Message: publicMessage(&m)}
	for _, i := range h.will {
		if err := i.InterceptWill(ctx, e); err != nil {
			return m, err
		}
		if e.consumed {
			return m, engine.ErrConsumed
		}
	}
	return e.Message.toEngine(), nil
}

func (h *hooks) observeConnected(c engine.ClientInfo, sessionPresent, cleanStart bool) {
	for _, o := range h.connected {
		o.Connected(ConnectedEvent{
			Client: publicClient(&c), SessionPresent: sessionPresent, CleanStart: cleanStart,
			Number: 2 * c.Number,
		})
	}
}

func (h *hooks) observeSubscribed(c engine.ClientInfo, packetID uint16,
	made []packets.Subscription,
) {
	for i := range made {
		e := SubscribedEvent{
			ClientID: c.ClientID, Subscription: made[i], Client: publicClient(&c),
			PacketID: packetID, Together: made, Index: i,
		}
		for _, o := range h.subscribed {
			o.Subscribed(e)
		}
	}
}

func (h *hooks) observeUnsubscribed(c engine.ClientInfo, packetID uint16, filters []string) {
	for i, filter := range filters {
		e := UnsubscribedEvent{
			ClientID: c.ClientID, TopicFilter: filter, Client: publicClient(&c),
			PacketID: packetID, Together: filters, Index: i,
		}
		for _, o := range h.unsubscribe {
			o.Unsubscribed(e)
		}
	}
}

// handler has the arguments of WithPublishHandler.
type handler struct {
	name   string
	handle func(context.Context, string, *PublishEvent) error
}

// propertySource has the arguments of WithUserProperties.
type propertySource struct {
	filters []string
	add     func(Message) []packets.UserProperty
}

// engineProperties checks and converts the arguments of WithUserProperties.
func engineProperties(list []propertySource) (all []engine.PropertySource, err error) {
	for _, s := range list {
		if s.add == nil {
			err = errors.Join(err, errors.New("shoal: WithUserProperties: the function is nil"))
		}
		for _, f := range s.filters {
			if wrong := topics.ValidateFilter(f); wrong != nil {
				err = errors.Join(err, fmt.Errorf("shoal: WithUserProperties: %q: %w", f, wrong))
			}
		}
		add := func(m engine.Message, arrived int64) []packets.UserProperty {
			public := publicMessage(&m)
			public.delivery = inproc.Finished(inproc.Stamp{Arrived: arrived})
			return s.add(public)
		}
		all = append(all, engine.PropertySource{Filters: s.filters, For: add})
	}
	return all, err
}

// engineHandlers checks and converts the arguments of WithPublishHandler.
func engineHandlers(list []handler) (all map[string]engine.Handler, err error) {
	for _, h := range list {
		word, ok := strings.CutPrefix(h.name, "$")
		if !ok || naming.ValidateName(word) != nil || word == "SYS" || word == "share" ||
			word == "shoal" || all[h.name] != nil || h.handle == nil {
			err = errors.Join(err, fmt.Errorf("shoal: WithPublishHandler(%q): it needs a function, and "+
				`a name such as "$later" that neither the broker nor another handler uses`, h.name))
			continue
		}
		if all == nil {
			all = make(map[string]engine.Handler)
		}
		all[h.name] = func(ctx context.Context, argument string, c engine.ClientInfo,
			m engine.Message, packetID uint16, answer *engine.HandlerAnswer,
		) error {
			e := &PublishEvent{
				Client: publicClient(&c), Message: publicMessage(&m), PacketID: packetID,
			}
			if answer != nil {
				e.answer = answer
			}
			return h.handle(ctx, argument, e)
		}
	}
	return all, err
}

// accessOf returns the functions with which the engine calls an Authenticator, and those of its
// optional interfaces that it implements.
func accessOf(a Authenticator) (access.Funcs, error) {
	funcs := access.Funcs{Authenticate: authenticateWith(a)}
	if a, ok := a.(interface{ AllowsAllTopics() bool }); ok { // that of the server
		funcs.AllowsAll = a.AllowsAllTopics
	}
	if a, ok := a.(Authorizer); ok {
		funcs.Authorizer = a
		funcs.Authorize = func(ctx context.Context, r access.Request) error {
			return a.Authorize(ctx, publicRequest(&r))
		}
	}
	if a, ok := a.(Reviewer); ok {
		funcs.Review = func(ctx context.Context, p *access.Principal) error {
			return a.Review(ctx, publicPrincipalIn(p.Tenant, p))
		}
	}
	if a, ok := a.(PrincipalFinder); ok {
		funcs.FindPrincipal = func(ctx context.Context, clientID string, named *access.Principal,
		) (*access.Principal, error) {
			tenant, _ := naming.SplitTenant(clientID)
			p, err := a.FindPrincipal(ctx, publicPrincipalIn(tenant, named))
			if err != nil || p == nil {
				return nil, cmp.Or(err, errors.ErrUnsupported)
			}
			return enginePrincipal(p, nil), nil
		}
	}
	if a, ok := a.(UserChecker); ok {
		funcs.UserExists = a.UserExists
	}
	if a, ok := a.(interface{ RealmOf(*Principal) *Realm }); ok { // that of the server
		funcs.RealmOf = func(named *access.Principal) *access.Realm {
			return (*access.Realm)(a.RealmOf(publicPrincipal(named)))
		}
	}
	funcs.Links = access.LinksOf(a)
	if a, ok := a.(EnhancedAuthenticator); ok {
		funcs.Methods = slices.Clone(a.AuthenticationMethods())
		funcs.Begin = func(ctx context.Context, c access.Credentials,
			method string,
		) (access.Exchange, error) {
			credentials := publicCredentials(&c)
			x, err := a.BeginAuthentication(ctx, credentials, method)
			return engineExchange(x, credentials), err
		}
	}
	return funcs, checkMethods(funcs.Methods)
}

// authenticateWith returns Access.Authenticate for an Authenticator.
func authenticateWith(a Authenticator,
) func(context.Context, access.Credentials) (*access.Principal, error) {
	// Clients without a name often share one Principal. They then share its conversion too, which
	// saves memory for each of them.
	var lastNameless atomic.Pointer[access.Principal]
	return func(ctx context.Context, c access.Credentials) (*access.Principal, error) {
		credentials := publicCredentials(&c)
		p, err := a.Authenticate(ctx, credentials)
		if err != nil {
			return nil, err
		}
		converted := lastNameless.Load()
		if converted == nil || converted.Public != p {
			converted = enginePrincipal(p, credentials)
			converted.IsVerified = converted.IsVerified && !isAnonymous(a, converted, credentials)
			if converted.Name == "" {
				lastNameless.Store(converted)
			}
		}
		if c.Location == listen.ForeignPage && isAnonymous(a, converted, credentials) {
			return nil, errForeignPage
		}
		return converted, nil
	}
}

// isAnonymous reports whether a has accepted a client as p without a login.
func isAnonymous(a Authenticator, p *access.Principal, c *Credentials) bool {
	if _, acceptsAll := a.(anonymous); acceptsAll {
		return true
	}
	return p.Standing.IsAnonymous || p.Name == "" && !c.HasUserName
}

// errForeignPage keeps web pages from using a listener that is meant for the programs of one
// machine.
var errForeignPage = &Error{
	ReasonCode: packets.NotAuthorized,
	Reason: "a web page from another site needs a login on a listener with a loopback address; " +
		listen.OriginRemedy,
}

// publicRequest converts a request to the names within the client's tenant.
func publicRequest(r *access.Request) *AccessRequest {
	tenant, id := naming.SplitTenant(r.ClientID)
	prefix := strings.TrimSuffix(r.ClientID, id)
	topic, within := strings.CutPrefix(r.Topic, prefix)
	if !within {
		prefix = ""
	}
	return &AccessRequest{
		ClientID: id, Principal: publicPrincipalIn(tenant, r.Principal), Action: Action(r.Action),
		Topic: topic, QoS: r.QoS, Retain: r.Retain, Group: r.Group, Will: r.Will,
		restriction: r.Restriction, prefix: prefix,
	}
}

func engineExchange(x AuthenticationExchange, c *Credentials) access.Exchange {
	return func(ctx context.Context, data []byte) ([]byte, *access.Principal, error) {
		step, err := x.Step(ctx, data)
		if err != nil || !step.Done {
			return step.Data, nil, err
		}
		return step.Data, enginePrincipal(step.Principal, c), nil
	}
}

// checkMethods returns an error if the methods of an EnhancedAuthenticator are invalid.
func checkMethods(methods []string) error {
	for i, m := range methods {
		if m == "" || strings.ToValidUTF8(m, "") != m || strings.ContainsRune(m, 0) {
			return fmt.Errorf("shoal: WithAuthenticator: %q in AuthenticationMethods; a method must be a UTF-8 text that is not empty", m)
		}
		if slices.Contains(methods[:i], m) {
			return fmt.Errorf("shoal: WithAuthenticator: %q is twice in AuthenticationMethods",
				m)
		}
	}
	return nil
}

func publicCredentials(c *access.Credentials) *Credentials {
	p := c.Connect
	return &Credentials{
		ClientID: c.ClientID, UserName: p.UserName.Value, HasUserName: p.UserName.Set,
		Password: p.Password, HasPassword: p.Password != nil,
		Version: p.ProtocolVersion, CleanStart: p.CleanStart,
		RemoteAddr: c.RemoteAddr, Listener: c.Listener, TLS: c.TLS, Request: c.Request,
		Local:          c.Location == listen.Local,
		UserProperties: p.Properties.UserProperties, Principal: publicPrincipal(c.Principal),
	}
}

// enginePrincipal converts the result of an authentication. If p is nil, the client gets a
// Principal with its User Name.
func enginePrincipal(p *Principal, c *Credentials) *access.Principal {
	if p == nil {
		p = &Principal{Name: c.UserName}
	}
	var standing access.Standing
	if admitted, ok := p.Data.(interface{ Standing() access.Standing }); ok { // by the server
		standing = admitted.Standing()
	}
	return &access.Principal{
		Name: p.Name, Expires: p.Expires, ClientID: p.ClientID, MountPoint: p.MountPoint,
		Tenant: p.Tenant, Limits: p.Limits.toEngine(), Realm: (*access.Realm)(p.Realm), Public: p,
		IsFindable: access.IsFindable(p, p.Data), Standing: standing,
		IsVerified: !standing.IsAnonymous && !access.IsUnverified(p.Data),
	}
}

// publicPrincipal returns the Principal that the Authenticator had returned. Of a client that is
// no longer connected, the engine may know only the name.
func publicPrincipal(p *access.Principal) *Principal { return publicPrincipalIn("", p) }

// publicPrincipalIn is publicPrincipal for a client whose tenant is known.
func publicPrincipalIn(tenant string, p *access.Principal) *Principal {
	if p == nil {
		return nil
	}
	if public, ok := p.Public.(*Principal); ok {
		return public
	}
	return &Principal{
		Name: p.Name, Tenant: tenant, Realm: (*Realm)(p.Realm), ClientID: p.ClientID,
		MountPoint: p.MountPoint,
	}
}

func publicClient(c *engine.ClientInfo) ClientInfo {
	tenant, _ := naming.SplitTenant(c.ClientID)
	return ClientInfo{
		ClientID: c.ClientID, Principal: publicPrincipalIn(tenant, c.Principal), Version: c.Version,
		RemoteAddr: c.RemoteAddr, Listener: c.Listener, Tenant: cmp.Or(tenant, c.Tenant),
	}
}
