package poll

import "net"

// Handler is the code that serves a connection.
type Handler interface {
	// Ready is one turn. It returns false if it must not be called again. The turns of a connection
	// never overlap, and there may be one without a reason.
	Ready() bool
}

// Conn is a connection that needs no goroutine while it is idle. The methods of net.Conn block as
// usual, also within a turn. One goroutine at a time may read, and one may write.
type Conn interface {
	net.Conn
	// Serve gives h a turn whenever there are bytes that it has not read, the stream has ended, the
	// read deadline has passed or the connection was closed. It is called once. A caller that
	// has read before calls Wake.
	Serve(h Handler)
	// TryRead is Read that neither waits nor has a deadline. It returns 0 and no error if no bytes
	// have arrived.
	TryRead(b []byte) (int, error)
	// AwaitRead waits until TryRead may have something to return. It fails like Read.
	AwaitRead() error
	// TryWrite writes as much of b as is possible without waiting. The next write must begin with
	// the rest.
	TryWrite(b []byte) (int, error)
	// AwaitWrite waits until TryWrite may take more. It fails like Write.
	AwaitWrite() error
	// Wake ends the next AwaitRead or causes another turn, as if bytes had arrived. A layer above
	// calls it if it holds bytes that were not read.
	Wake()
	// Detach says that the present turn may block or take long, so that other connections must not
	// wait for it. Any goroutine may call it, with any lock held. It does nothing between turns.
	Detach()
	// Later calls h once, after the turns that are due now. h must not block.
	Later(h Handler)
}

// BuffersWriter is a Conn that can write several slices with one system call.
type BuffersWriter interface {
	// TryWriteBuffers is TryWrite for the bytes of up to MaxBuffers slices.
	TryWriteBuffers(bufs [][]byte) (int, error)
}

// MaxBuffers is the number of slices that a BuffersWriter takes at a time.
const MaxBuffers = 64
