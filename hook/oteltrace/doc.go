// Package oteltrace continues OpenTelemetry traces through the broker.
//
//	b, err := shoal.New(shoal.WithHook(oteltrace.New(provider)), …)
//
// An MQTT 5 publisher puts the W3C Trace Context into the User Properties traceparent and
// tracestate. The hook then records these spans, on the nodes where they happen:
//
//	receive    the broker has got the message; a child of the publisher's span
//	send       it is about to be sent to a subscriber; a child of receive
//	settle     the subscriber has acknowledged it; a child of receive
//
// The spans mark moments, and have no duration. Subscribers get the context of receive in
// traceparent. A message without a valid traceparent is left alone, and starts no trace.
//
// The hook is an interceptor, so the broker copies every message and sends it from a goroutine of
// its subscriber, which needs more processor time even for messages that are not traced.
package oteltrace
