package peer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// The registry of protobuf belongs to the process, and panics if two files have the same path.
func TestDescriptorHasThePathOfTheModule(t *testing.T) {
	path := new(peerpb.Frame).ProtoReflect().Descriptor().ParentFile().Path()
	require.Equal(t, "github.com/shoalmq/shoal/peer.proto", path)
}
