// Package stream keeps the messages that match some filters, up to an age and a size, and reads
// them from any position. Package streams is its public face.
//
// The history of a stream is the queue of a persistent session whose client never takes a message.
// So it is stored, replicated, kept on disk, failed over and backed up like any other queue. Each
// tenant has a history of its own. The number of a message in that queue is its position.
//
// Only the owner node of the session reads the queue; other nodes ask it for pages. It serves a
// message only when that is stored, so no failure gives the position to another message.
//
// The queue also has records of the stream itself, whose topic is the ClientID of the session.
// Readers never see them. Some are the index of the topics. Others only keep the last number in
// use, because a queue that is empty at a restart would number its messages from 1 again.
//
//	session  creating the sessions, and bringing them to a node that has the stream
//	store    finding the history for a request
//	page     what readers ask for and get, and its encoding
//	history  reading a page, on the owner node
//	start    the position for a time, or for the last messages
//	index    finding the positions for a filter
//	segment  the records of the index
//	keeper   the goroutine that applies the limits and writes the index
package stream
