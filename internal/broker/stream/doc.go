// Package stream keeps the messages that match some filters, up to an age and a size, and reads
// them from any position. Package streams is its public face.
//
// The history of a stream is the queue of a persistent session whose client never takes a message.
// So it is stored, replicated, kept on disk, failed over and backed up like any other queue. Each
// tenant has a history of its own. The position of a message follows from its number
// in that queue.
//
// Only the owner node of the session reads the queue; other nodes ask it for pages. It serves a
// message only when that is stored, so no failure gives the position to another message.
//
// The queue also has records of the stream itself, whose topic is the ClientID of the session.
// Readers never see them. Some are the index of the topics. A marker shows that an empty
// history has had messages.
//
//	session  creating the sessions, and bringing them to a node that has the stream
//	settings what the nodes together ask of a stream
//	numbering the positions of the entries, and which of them are gone
//	fill     filling a page, and finding its gaps
//	store    finding the history for a request
//	page     what readers ask for and get, and its encoding
//	history  reading a page, on the owner node
//	start    the position for a time, or for the last messages
//	index    finding the positions for a filter
//	segment  the records of the index
//	keeper   the goroutine that applies the limits and writes the index
package stream
