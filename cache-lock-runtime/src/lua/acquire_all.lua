
-- Asks for several locks in their order, up to the first that is taken. None joins a waiting list.
--
-- KEYS     the locks, then their waiting lists, then their fences
-- ARGV[1]  the owner token, the same for all
-- ARGV[2]  how long the leases last, in milliseconds
-- ARGV[3]  how many numbers to reserve for each, 0 if none are wanted
--
-- Returns for each lock that was asked for what `ask` does; or a number alone, if that is the answer for each.

for place = #answers + 1, locks do
  local list, fence = KEYS[locks + place], KEYS[2 * locks + place]
  local answer = ask(KEYS[place], fence, list, ARGV[1], ARGV[2], tonumber(ARGV[3]), false)
  answers[place] = answer
  if type(answer) == 'table' and answer[1] ~= 1 then
    break
  end
end
return answers
