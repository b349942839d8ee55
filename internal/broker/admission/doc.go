// Package admission decides whether a client may connect or publish now, apart from its identity
// and authorization: bans, limits on connections, limits on the rate of messages, clients that
// reconnect too often, and the lines in which CONNECTs wait. It owns the list of bans, with its
// stored form, and the counters. It only answers; package engine refuses and disconnects.
package admission
