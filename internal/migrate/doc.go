// Package migrate reads what earlier releases have stored in formats that nothing writes any more.
// Package boltfile below it converts their files of bbolt.
package migrate
