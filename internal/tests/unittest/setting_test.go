package setting

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

type flags struct{ slog.Handler }

func (flags) SettingName(name string) string { return map[string]string{"Join": "-members"}[name] }

func TestOnlyTheFormatGetsTheNamesOfTheProgram(t *testing.T) {
	const format = "{Join} and {Dir} of %s"
	require.Equal(t, "Join and Dir of {Join}", Sprintf(nil, format, "{Join}"))
	require.Equal(t, "-members and Dir of {Join}",
		Sprintf(slog.New(flags{slog.DiscardHandler}), format, "{Join}"))
}
