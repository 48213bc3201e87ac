package quorate

// The time zones that this host knows, as the tables that a job's record stores.

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"quorate/sdk/go/internal/rules"
)

const systemZoneFile = "/etc/localtime"

// hostZones has tables around a time.
type hostZones struct {
	at    time.Time
	local *time.Location
}

// Find implements rules.Zones.
func (z hostZones) Find(name string) *rules.Offsets {
	location, err := time.LoadLocation(name)
	if err != nil || name == "Local" {
		location = loadRule(name)
	}
	if location == nil {
		return nil
	}
	return z.table(location)
}

// Own implements rules.Zones. The table is what the process's clock shows. A name counts only if it agrees with that, because a
// container may have its host's zone mounted over the file that /etc/localtime links to.
func (z hostZones) Own() (string, *rules.Offsets) {
	own, file := z.table(z.local), z.local.String()
	if file == "Local" {
		file = systemZoneFile
	}
	names := []string{file}
	if filepath.IsAbs(file) {
		target, _ := filepath.EvalSymlinks(file)
		_, linked, _ := strings.Cut(target, "zoneinfo/")
		// The last line has the rule for the future (RFC 8536, section 3.3).
		data, _ := os.ReadFile(file)
		data = bytes.TrimSuffix(data, []byte("\n"))
		names = []string{linked, string(data[bytes.LastIndexByte(data, '\n')+1:])}
	}
	for _, name := range slices.Concat([]string{"UTC"}, names, []string{fixedRule(own.At(z.at.Unix()))}) {
		if found := rules.LookUp(z, name); found != nil && z.agree(own, found) {
			return name, own
		}
	}
	// No host finds this name, so all of them keep the table.
	return "Local", own
}

// agree compares two tables for the next year.
func (z hostZones) agree(one, other *rules.Offsets) bool {
	for day := range int64(366) {
		if at := z.at.Unix() + day*rules.Day; one.At(at) != other.At(at) {
			return false
		}
	}
	return true
}

func (z hostZones) table(location *time.Location) *rules.Offsets {
	at := time.Unix(max(z.at.Unix()-rules.TablePast, 0), 0).In(location)
	_, offset := at.Zone()
	table := &rules.Offsets{First: int64(offset)}
	for {
		_, end := at.ZoneBounds()
		if !end.After(at) || end.Unix() >= z.at.Unix()+rules.TableFuture {
			return table
		}
		if _, next := end.Zone(); next != offset {
			table.Transitions, offset = append(table.Transitions, [2]int64{end.Unix(), int64(next)}), next
		}
		at = end
	}
}

// fixedRule returns the POSIX rule of a constant offset, such as <+0530>-5:30.
func fixedRule(east int64) string {
	sign, opposite, minutes := "+", "-", east/60
	if east < 0 {
		sign, opposite, minutes = "-", "", -minutes
	}
	return fmt.Sprintf("<%s%02d%02d>%s%d:%02d", sign, minutes/60, minutes%60, opposite, minutes/60, minutes%60)
}

// zoneFileOf returns a zone file that ends with a rule, which the time package reads nowhere else. If the rule is not valid,
// the file's single zone applies, whose name is empty.
func zoneFileOf(rule string) []byte {
	const zoneCount, nameBytes, zoneBytes = 1, 1, 6
	part := append([]byte("TZif2"), make([]byte, 31)...)
	part = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(part, zoneCount), nameBytes)
	part = append(part, make([]byte, zoneBytes+nameBytes)...)
	return slices.Concat(part, part, []byte("\n"+rule+"\n"))
}

// loadRule returns nil unless rule is a POSIX rule such as CET-1CEST,M3.5.0,M10.5.0/3.
func loadRule(rule string) *time.Location {
	location, err := time.LoadLocationFromTZData(rule, zoneFileOf(rule))
	if err != nil {
		return nil
	}
	if name, _ := time.Unix(0, 0).In(location).Zone(); name == "" {
		return nil
	}
	return location
}
