// Package mosquittoconf translates a mosquitto.conf of version 2.0 or 2.1 into the server's file.
// It reads that file, those of its include_dir and certificates, and writes nothing.
//
// The lines are first sorted into sections, as mosquitto does it (read.go). The translation then
// takes the lines that it understands from these sections. Every line that is left over must be in
// the table of harmless directives, which has a note for it; any other one is refused
// (directives.go). So a directive that limits access cannot be lost by an oversight.
package mosquittoconf
