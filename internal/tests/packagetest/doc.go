// Package packagetest installs, runs and upgrades what packaging/dist.sh makes. Its tests need root
// on Linux, and change only a private copy of the machine's file system.
package packagetest
