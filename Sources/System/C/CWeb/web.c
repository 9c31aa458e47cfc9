#include "CWeb.h"

#include <string.h>

#pragma clang diagnostic ignored "-Wc23-extensions"

static const uint8_t index_html[] = {
#embed "../../../Protocols/Admin/Web/index.html"
};
static const uint8_t dashboard_css[] = {
#embed "../../../Protocols/Admin/Web/dashboard.css"
};
static const uint8_t dashboard_js[] = {
#embed "../../../Protocols/Admin/Web/dashboard.js"
};
static const uint8_t messages_js[] = {
#embed "../../../Protocols/Admin/Web/messages.js"
};
static const uint8_t pages_js[] = {
#embed "../../../Protocols/Admin/Web/pages.js"
};
static const uint8_t widgets_js[] = {
#embed "../../../Protocols/Admin/Web/widgets.js"
};
static const uint8_t common_js[] = {
#embed "../../../Protocols/Admin/Web/common.js"
};
static const uint8_t charts_js[] = {
#embed "../../../Protocols/Admin/Web/charts.js"
};
static const uint8_t tail_js[] = {
#embed "../../../Protocols/Admin/Web/tail.js"
};
static const uint8_t tidings_js[] = {
#embed "../../../Clients/JavaScript/tidings.js"
};

static const uint8_t schema_sql[] = {
#embed "../../../Features/Postgres/schema.sql"
};

tidings_web_file tidings_postgres_schema(void) { return (tidings_web_file){schema_sql, sizeof schema_sql}; }

tidings_web_file tidings_web_file_at(const char *path) {
  if (strcmp(path, "/dashboard.css") == 0) return (tidings_web_file){dashboard_css, sizeof dashboard_css};
  if (strcmp(path, "/dashboard.js") == 0) return (tidings_web_file){dashboard_js, sizeof dashboard_js};
  if (strcmp(path, "/messages.js") == 0) return (tidings_web_file){messages_js, sizeof messages_js};
  if (strcmp(path, "/pages.js") == 0) return (tidings_web_file){pages_js, sizeof pages_js};
  if (strcmp(path, "/widgets.js") == 0) return (tidings_web_file){widgets_js, sizeof widgets_js};
  if (strcmp(path, "/common.js") == 0) return (tidings_web_file){common_js, sizeof common_js};
  if (strcmp(path, "/charts.js") == 0) return (tidings_web_file){charts_js, sizeof charts_js};
  if (strcmp(path, "/tail.js") == 0) return (tidings_web_file){tail_js, sizeof tail_js};
  if (strcmp(path, "/tidings.js") == 0) return (tidings_web_file){tidings_js, sizeof tidings_js};
  return (tidings_web_file){index_html, sizeof index_html};
}
