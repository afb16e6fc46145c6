-- Makes wrk cycle through the paths in its arguments.
local requests, last = {}, 0

function init(paths)
  for index, path in ipairs(paths) do
    requests[index] = wrk.format("GET", path)
  end
end

function request()
  last = last % #requests + 1
  return requests[last]
end

function done(summary)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status
  print(string.format("ok=%d failed=%d us=%d", summary.requests - errors.status, failed, summary.duration))
end
