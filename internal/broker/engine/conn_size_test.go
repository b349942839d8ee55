package engine

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// The allocator adds a header of 8 bytes, and its next size class after 768 bytes has 896.
func TestConnFitsItsSizeClass(t *testing.T) {
	require.LessOrEqual(t, int(unsafe.Sizeof(Conn{})), 768-8)
}

// The next size classes have 640 and 704 bytes.
func TestSessionFitsItsSizeClass(t *testing.T) {
	require.LessOrEqual(t, int(unsafe.Sizeof(Session{})), 576-8)
	require.LessOrEqual(t, int(unsafe.Sizeof(placedSession{})), 640-8)
}
