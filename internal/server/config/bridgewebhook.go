package config

import (
	"strings"
	"time"
)

// BridgeWebhook has the keys of a bridge that sends messages and events to a URL.
type BridgeWebhook struct {
	URL        string `key:"url" empty:"literal" is:"url" doc:"http or https URL for the requests"`
	Secret     string `key:"secret" empty:"literal" is:"secret" doc:"key with which requests are signed, in the header Shoal-Signature; if it is empty, they are not signed"`
	SecretFile string `key:"secret-file" empty:"refused" is:"path" doc:"file with the secret"`
	RequestHeaders

	Filters         []string `key:"filters" empty:"literal" doc:"topic filters of the messages that are sent"`
	AllTenants      bool     `key:"all-tenants" empty:"allowed" doc:"apply filters and delivery-filters within each tenant too; the topics then start with $shoal/tenant/NAME/"`
	QoS             int      `key:"qos" empty:"allowed" default:"1" doc:"maximum QoS of the messages, 1 or 2"`
	Events          []string `key:"events" empty:"allowed" is:"word" doc:"events that are sent: connected, disconnected, subscribed, unsubscribed, session-ended; to know who is online, use presence (default: none)"`
	EventFilters    []string `key:"event-filters" empty:"refused" doc:"filters for the subscriptions whose events are sent (default: all)"`
	DeliveryFilters []string `key:"delivery-filters" empty:"literal" doc:"topic filters of the messages for which the events acknowledged and dropped are sent (default: none)"`
	Spread          bool     `key:"spread" empty:"allowed" doc:"send from all nodes instead of one; the order is then kept only for each node"`

	Body        string `key:"body" empty:"allowed" is:"word" doc:"json (a batch of documents), lines (the payloads of a batch, one on each line) or payload (one in each request); with this key, a bridge that only message rules feed needs no filters (default: json)"`
	ContentType string `key:"content-type" empty:"allowed" doc:"Content-Type of the requests (default: application/json, and text/plain for lines)"`

	Batch        int           `key:"batch" empty:"allowed" default:"100" doc:"maximum number of messages and events in a request"`
	BatchBytes   int           `key:"batch-bytes" empty:"allowed" default:"1048576" is:"bytes" doc:"maximum size of the payloads in a request in bytes"`
	Linger       time.Duration `key:"linger" empty:"allowed" default:"0s" doc:"how long a batch waits for more messages"`
	Timeout      time.Duration `key:"timeout" empty:"allowed" default:"10s" doc:"maximum duration of a request"`
	RetryFirst   time.Duration `key:"retry-first" empty:"allowed" default:"500ms" doc:"delay before a failed request is retried; it doubles with each attempt"`
	RetryLongest time.Duration `key:"retry-longest" empty:"allowed" default:"30s" doc:"longest delay between two attempts"`

	ClientTLS
}

func (l *Loaded) bridgeWebhook() (*BridgeWebhook, error) {
	w := new(BridgeWebhook)
	v, err := l.readOther(l.BridgePath, w)
	if err != nil {
		return nil, err
	}
	w.validate(v)
	return w, v.usageError()
}

func (w *BridgeWebhook) validate(v *validator) {
	v.secret("secret", &w.Secret, "secret-file", w.SecretFile)
	if w.URL == "" {
		v.bad("url", "it is missing; write it as https://example.org/path")
	}
	v.httpURL("url", w.URL, w.tlsKey(v))
	w.RequestHeaders.validate(v)
	v.filters("filters", w.Filters)
	v.requires("all-tenants", w.AllTenants, "filters", len(w.Filters)+len(w.DeliveryFilters) > 0)
	v.filters("event-filters", w.EventFilters)
	v.filters("delivery-filters", w.DeliveryFilters)
	for i := range w.Events {
		if e := strings.ToLower(w.Events[i]); e == "acknowledged" || e == "dropped" {
			v.bad("events", "for the event %s, name the topics in delivery-filters instead", e)
			continue
		}
		w.Events[i] = spelled(w.Events[i], webhookEvents...)
		v.word("events", w.Events[i], webhookEvents...)
	}
	v.word("body", w.Body, "", "json", "lines", "payload")
	if len(w.Filters)+len(w.Events)+len(w.DeliveryFilters) == 0 && w.Body == "" {
		v.bad("url", "nothing would be sent to it; set filters or events, or body if rules feed "+
			"it, or delivery-filters")
	}
	if !v.given("retry-longest") {
		w.RetryLongest = max(w.RetryLongest, w.RetryFirst)
	} else if w.RetryLongest != 0 && w.RetryLongest < w.RetryFirst {
		v.bad("retry-longest", "it must not be shorter than retry-first, which is %v", w.RetryFirst)
	}
	v.oneOf("qos", w.QoS, 1, 2)
	v.oneOf("batch", w.Batch, 1, 10_000)
	v.oneOf("batch-bytes", w.BatchBytes, 1, 64<<20)
	w.ClientTLS.validate(v)
}

var webhookEvents = []string{
	"connected", "disconnected", "subscribed", "unsubscribed", "session-ended",
}
