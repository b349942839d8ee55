// Package monitor tells operators and the application what happens in the broker. It decides
// nothing about a message or a client.
//
//	drops*.go      reports a dropped or refused message to the metrics, the log, traces and hooks
//	status*.go     the warnings and problems in a node's status
//	warnings*.go   logs the first of many equal events, and sums up the rest
//	trace*.go      records what happens to a client, a network or a TopicFilter
//	history*.go    what a session has been through, also after its end
//	view*.go       the descriptions of sessions and messages for package inspect
//	events*.go     the order in which observers learn of events
//	sys*.go        the $SYS topics
package monitor
