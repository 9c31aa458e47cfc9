-- Ends the connections to an edge that has been unreachable for 15 s, so that its clients resume at another edge. TCP keep-alive does not
-- notice the loss while data is in flight, and HAProxy 2.6 ignores "tcp-ut" in a server-template. "on-marked-down shutdown-sessions"
-- would also cut the clients of an edge that drains, but that edge still answers its health check.
local interval, patience = 5, 15

core.register_task(function()
  local lost_for = {}
  while true do
    for backend_name, backend in pairs(core.backends) do
      for name, server in pairs(backend.servers) do
        local stats, key = server:get_stats(), backend_name .. "/" .. name
        -- The edge has left Docker's DNS, or its check cannot connect.
        local is_lost = stats.status:find("^MAINT %(resolution") or (stats.check_status or ""):find("L4[TC]")
        lost_for[key] = is_lost and (lost_for[key] or -interval) + interval or nil
        if is_lost and lost_for[key] >= patience then
          server:shut_sess()
        end
      end
    end
    core.sleep(interval)
  end
end)
