# Judges a group's ledger (../README.md) with the end offset `end` of each partition: prints what is wrong, and last `N again`, the
# records that were delivered once more.
#
#   0        committed     reached       end
#   |────────────|────────────|───────────|
#     never again  perhaps again  still to come
function wrong(text) { print "wrong: partition " text }

$2 == "read" {
  member = $1; p = $3; first = $4; last = $5
  if (last >= end) wrong(p " offset " last " was never written, and " member " read it")
  # Where a member does not go on from its own last record, it got its position from what was committed.
  if (!((member, p) in position) || position[member, p] != first) {
    if (first < committed[p] + 0) wrong(p " offset " first " was read again by " member " though everything before " committed[p] " was committed")
    delete late[member, p]
  } else if (first < committed[p] + 0 && !((member, p) in late)) late[member, p] = first
  position[member, p] = last + 1
  # kcat's records may come after those of who took over from it, so a gap counts only at the end.
  for (o = reached[p] + 0; o < first; o++) missed[p, o] = member
  for (o = first; o <= last; o++) if (o < reached[p] + 0) { if ((p, o) in missed) delete missed[p, o]; else again++ }
  if (last + 1 > reached[p] + 0) reached[p] = last + 1
}
# A member that lost its partition may read on for a moment, but the broker must not take its commits.
$2 == "committed" && $1 != "broker" && ($1, $3) in late {
  wrong($3 " offset " late[$1, $3] " belonged to another member when " $1 " read and committed it")
}
$2 == "committed" {
  if ($1 == "broker") {
    if ($4 < seen[$3] + 0) wrong($3 " committed offset went back from " seen[$3] " to " $4)
    seen[$3] = $4
  }
  if ($4 > committed[$3] + 0) committed[$3] = $4
}
END {
  for (one in missed) {
    split(one, at, SUBSEP); p = at[1]; offset = at[2] + 0
    if (!holes[p]++ || offset < lowest[p]) lowest[p] = offset
  }
  for (p in holes) wrong(p " offset " lowest[p] " (and " holes[p] - 1 " others) was read by nobody, and " missed[p, lowest[p]] " read what follows")
  for (p = 0; p < 3; p++) {
    if (reached[p] + 0 != end) wrong(p " offset " reached[p] + 0 " of " end " was read by nobody")
    if (seen[p] + 0 != committed[p] + 0) wrong(p " offset " committed[p] + 0 " was acknowledged as committed, and the broker says " seen[p] + 0)
  }
  print again + 0 " again"
}
