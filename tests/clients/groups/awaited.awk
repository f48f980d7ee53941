# What a group still owes, from its ledger (../README.md); nothing, when all members share the work and all of it is committed.
#   live   the members that must read something after line `since`
#   end    the end offset of each partition
NR > since && $2 == "read" { heard[$1] }
$1 == "broker" { committed[$3] = $4 }
END {
  count = split(live, names, " ")
  for (i = 1; i <= count; i++) if (!(names[i] in heard)) { print names[i] " reads nothing"; exit }
  for (p = 0; p < 3; p++) if (committed[p] + 0 != end) print "partition " p " is committed up to " committed[p] + 0 " of " end
}
