// Package sqlsource reads users and rules from tables of an SQL database. The packages
// auth/mysql and auth/postgres are based on it.
//
// # Queries
//
// The queries are made from [Tables], or configured as a whole. In a query, ${name} is the user
// name or ClientID that is looked up. It is always passed as a parameter, and never inserted
// into the text. The names of the columns in the result determine their meaning.
//
// Columns of the query for a user:
//
//   - password: the password hash. Required.
//   - name: the stored name. If there is this column, it must be exactly the requested name.
//     Databases often ignore case, accents or trailing spaces.
//   - salt: the salt, for hashes that do not contain it.
//   - allow: whether the user may connect. NULL, 0 and false mean no. Default: yes.
//   - superuser: whether the user may do everything. Default: no.
//   - All other columns are attributes of the user, unless they are NULL.
//
// Columns of the query for rules, whose rows are in the order of the rules:
//
//   - topic: the filter, with the placeholders of package auth/acl. Required.
//   - access: an access number of comqtt; see acl.FromNumber.
//   - permission, action, qos and retain, instead of access: allow or deny; publish, subscribe
//     or both; a list of numbers separated by commas; a boolean. For the last three, NULL or a
//     missing column means all.
//   - name: the stored name, as above.
//
// Invalid rules deny, and are logged.
package sqlsource
