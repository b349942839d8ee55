package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Permissions may change again while a session takes the broadcasts that an earlier check has
// allowed. These would otherwise count as unchecked, and the next denial would drop them.
func TestCheckedMessagesStayCheckedInANewEpoch(t *testing.T) {
	s := New(Config{}).newSession("device")
	s.withRights(true, func() {
		s.b.access.Epoch().Advance()
		require.False(t, s.areRightsOutdated())
	})
	require.True(t, s.areRightsOutdated())
}
