package errs

import "github.com/shoalmq/shoal/packets"

// These refusals have the reason code of a lack of memory or disk, but do not pass by themselves.
// Bridges tell them from the others by comparing the pointers.
var (
	ErrRetainedFull = &Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "as much is retained as the server allows",
	}
	ErrTooManyProperties = &Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "the packet has more User Properties than the server allows",
	}
)
