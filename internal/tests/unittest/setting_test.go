package unittest

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/setting"
)

type flags struct{ slog.Handler }

func (flags) SettingName(name string) string { return map[string]string{"Join": "-members"}[name] }

func TestOnlyTheFormatGetsTheNamesOfTheProgram(t *testing.T) {
	const format = "{Join} and {Dir} of %s"
	require.Equal(t, "Join and Dir of {Join}", setting.Sprintf(nil, format, "{Join}"))
	require.Equal(t, "-members and Dir of {Join}",
		setting.Sprintf(slog.New(flags{slog.DiscardHandler}), format, "{Join}"))
}

func TestEditDistance(t *testing.T) {
	for pair, want := range map[[2]string]int{
		{"", ""}: 0, {"a", ""}: 1, {"kitten", "sitting"}: 3, {"a/temp", "a/tmep"}: 2, {"ab", "xaby"}: 2,
	} {
		require.Equal(t, want, setting.EditDistance(pair[0], pair[1]), pair)
		require.Equal(t, want, setting.EditDistance(pair[1], pair[0]), pair)
	}
}
