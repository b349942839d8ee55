package webhook

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Config is the configuration of a [Bridge].
type Config struct {
	// Name is the name of the bridge; see shoal.Bridge. Default "webhook".
	Name string
	// URL is the http or https URL for the requests. Required.
	URL string
	// Secret is the key with which requests are signed; see Verify. If it is empty, they are
	// not signed.
	Secret string
	// Header is added to each request, for example with an Authorization.
	Header http.Header
	// TLS is the TLS configuration for https, optionally with a client certificate. Default:
	// the certificate authorities of the system.
	TLS *tls.Config

	// Filters are the TopicFilters of the messages that are sent.
	Filters []string
	// QoS is the maximum QoS of the messages that the bridge receives. Default 1.
	QoS packets.QoS
	// Events says which events are sent.
	Events Events
	// Spread makes the bridge active on all nodes of a cluster at the same time.
	Spread bool

	// Body says what the body of a request has. Default BodyJSON. If it is set, Filters and Events
	// may be empty, for a bridge that gets its messages only from rules.
	Body Body
	// ContentType is the Content-Type of the requests. Default "application/json", and
	// "text/plain; charset=utf-8" for BodyLines.
	ContentType string

	// Batch and BatchBytes are the maximum number of messages and events in a request, and the
	// maximum size of their payloads. A single message may be larger. Defaults 100 and 1 MiB.
	Batch, BatchBytes int
	// Linger is how long a batch waits for more messages. By default it does not wait: the next
	// batch consists of what arrives during a request.
	Linger time.Duration
	// Buffer and BufferBytes limit the messages that the bridge has received and not
	// acknowledged. Defaults 1,024 and 16 MiB. The broker's Limits.InFlight may lower Buffer.
	Buffer, BufferBytes int

	// Timeout is the maximum duration of a request. Default 10 s.
	Timeout time.Duration
	// RetryFirst and RetryLongest are the shortest and the longest pause before a request is
	// sent again. Defaults 500 ms and 30 s.
	RetryFirst, RetryLongest time.Duration
}

// Body is the form of a request's body.
type Body string

// The forms of a body. In the last two, an event is its JSON document.
const (
	BodyJSON    Body = "json"    // a Batch
	BodyLines   Body = "lines"   // the payloads of a batch, each followed by a line break
	BodyPayload Body = "payload" // one payload, so that each message has a request of its own
)

// Events says which events are sent.
type Events struct {
	// Kinds are the kinds of events, from package document. For messages, use Config.Filters
	// in place of KindPublished, and Deliveries in place of KindAcknowledged and KindDropped.
	Kinds []string
	// Filters restricts the events about subscriptions to those whose filter is covered by one
	// of Filters. Default: all.
	Filters []string
	// Deliveries are filters for the topics of messages. An event is sent when a client has
	// acknowledged such a message, and when the broker has dropped it. Default: none.
	Deliveries []string
}

// isEmpty reports whether no events are sent.
func (e *Events) isEmpty() bool { return len(e.Kinds)+len(e.Deliveries) == 0 }

// EventKinds returns all possible values of Events.Kinds.
func EventKinds() []string {
	return []string{
		document.KindConnected, document.KindDisconnected, document.KindSubscribed,
		document.KindUnsubscribed,
		document.KindSessionEnded,
	}
}

func (c *Config) setDefaults() {
	c.Name = cmp.Or(c.Name, "webhook")
	c.QoS = cmp.Or(c.QoS, 1)
	if c.Body == BodyPayload {
		c.Batch = 1
	}
	if c.Body == BodyLines {
		c.ContentType = cmp.Or(c.ContentType, "text/plain; charset=utf-8")
	}
	c.ContentType = cmp.Or(c.ContentType, "application/json")
	c.Batch = cmp.Or(c.Batch, 100)
	c.BatchBytes = cmp.Or(c.BatchBytes, 1<<20)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	c.RetryFirst = cmp.Or(c.RetryFirst, 500*time.Millisecond)
	c.RetryLongest = cmp.Or(c.RetryLongest, max(30*time.Second, c.RetryFirst))
}

// ownHeaders has the headers that the bridge sets itself.
var ownHeaders = []string{
	"Content-Type", "Content-Length", "Host", headerBridge, headerBatch,
	headerSignature,
}

// validate returns all errors in the configuration.
func (c *Config) validate() error {
	var errs []error
	wrong := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("webhook: "+format, args...))
	}
	u, err := url.Parse(c.URL)
	switch {
	case err != nil:
		// err contains the URL, and so perhaps a password.
		wrong("URL: it cannot be read; write it as https://example.org/path")
	case (u.Scheme != "http" && u.Scheme != "https") || u.Host == "":
		wrong("URL: write it as https://example.org/path")
	case u.Scheme == "http" && c.TLS != nil:
		wrong("URL is http, and TLS is given; write https")
	}
	for name, values := range c.Header {
		switch {
		case slices.Contains(ownHeaders, http.CanonicalHeaderKey(name)):
			wrong("Header: %s is set by the bridge itself", name)
		case !httpguts.ValidHeaderFieldName(name) ||
			slices.ContainsFunc(values, func(v string) bool {
				return !httpguts.ValidHeaderFieldValue(v)
			}):
			wrong("Header: %q has a name or a value that HTTP does not allow", name)
		}
	}
	if c.QoS > 2 {
		wrong("QoS %d must be 1 or 2", c.QoS)
	}
	if c.Batch < 0 || c.BatchBytes < 0 || c.Linger < 0 || c.Buffer < 0 || c.BufferBytes < 0 {
		wrong("Batch %d, BatchBytes %d, Linger %v, Buffer %d and BufferBytes %d must not be negative",
			c.Batch, c.BatchBytes, c.Linger, c.Buffer, c.BufferBytes)
	}
	if c.Timeout < 0 || c.RetryFirst < 0 || c.RetryLongest < c.RetryFirst {
		wrong("Timeout %v and RetryFirst %v must not be negative, and RetryLongest %v not shorter than RetryFirst",
			c.Timeout, c.RetryFirst, c.RetryLongest)
	}
	if !slices.Contains([]Body{"", BodyJSON, BodyLines, BodyPayload}, c.Body) {
		wrong("Body: %q is none of %s, %s and %s", c.Body, BodyJSON, BodyLines, BodyPayload)
	}
	if !httpguts.ValidHeaderFieldValue(c.ContentType) {
		wrong("ContentType: HTTP does not allow %q", c.ContentType)
	}
	if len(c.Filters) == 0 && c.Events.isEmpty() && c.Body == "" {
		wrong("nothing crosses: give Filters or Events.Kinds, or Body if rules give the messages")
	}
	for _, kind := range c.Events.Kinds {
		if !slices.Contains(EventKinds(), kind) {
			wrong("Events.Kinds: %q is none of %s", kind, strings.Join(EventKinds(), ", "))
		}
	}
	for _, f := range slices.Concat(c.Filters, c.Events.Filters, c.Events.Deliveries) {
		if err := topics.ValidateFilter(f); err != nil {
			wrong("Filters: %q: %w", f, err)
		}
	}
	return errors.Join(errs...)
}
