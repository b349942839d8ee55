//go:build integration

package growthtest

import (
	"os"
	"os/signal"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"syscall"

	"github.com/stretchr/testify/require"
)

// profileVariable tells a broker where to write its profile.
const profileVariable = "GROWTH_PROFILE"

func (r *run) profilePath() string {
	if *profiles == "" {
		return ""
	}
	return filepath.Join(*profiles, strings.ReplaceAll(r.Name(), "/", "-")+".prof")
}

// startProfile writes a profile of this process, whose file appears when stop is called.
func startProfile(path string) (stop func()) {
	var profile strings.Builder
	_ = pprof.StartCPUProfile(&profile) // no other one runs
	return func() {
		pprof.StopCPUProfile()
		_ = os.WriteFile(path, []byte(profile.String()), 0o600) // the test waits for it
	}
}

// profiled lets a program profile itself from SIGUSR1 to SIGUSR2.
func profiled(main func([]string) int) func([]string) int {
	return func(args []string) int {
		if path := os.Getenv(profileVariable); path != "" {
			signals := make(chan os.Signal, 2)
			signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
			go func() {
				for range signals {
					stop := startProfile(path)
					<-signals
					stop()
				}
			}()
		}
		return main(args)
	}
}

// profile has the broker profiled until stop is called, if the test has the flag for that.
func (r *run) profile() (stop func()) {
	path := r.profilePath()
	switch {
	case path == "" || r.isOther:
		return func() {}
	case r.pid == os.Getpid():
		return startProfile(path)
	}
	_ = os.Remove(path) // that of an earlier run
	require.NoError(r, syscall.Kill(r.pid, syscall.SIGUSR1))
	return func() {
		require.NoError(r, syscall.Kill(r.pid, syscall.SIGUSR2))
		r.await("the profile is written", func() bool {
			info, err := os.Stat(path)
			return err == nil && info.Size() > 0
		})
	}
}
