// Package recipienttest has the test in which features meet. Its table has a row for each kind of
// recipient, and a column for each thing that all of them must obey. See table_test.go.
package recipienttest
