// Package naming has the ClientIDs and topics that the broker reserves for itself:
//
//	$SYS/…                    the broker's statistics
//	$shoal/tenant/TENANT/…    the ClientIDs and topics of a tenant
//	$shoal/…                  the system sessions: bridges, dead letters, streams and durable subscriptions
//	$stream/STREAM/…          the TopicFilter with which a client reads a stream
package naming
