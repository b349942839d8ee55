// Package backup has the tests of backups and restores, between single brokers and clusters.
package backup
