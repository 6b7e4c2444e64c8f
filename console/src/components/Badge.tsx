import { CircleAlert, CircleCheck, Info, TriangleAlert } from "lucide";
import type { ComponentChildren } from "preact";
import { Icon, type IconNode } from "./Icon";

export type Tone = "neutral" | "accent" | "success" | "warning" | "danger";

export const TONE_ICONS: Record<Tone, IconNode> = {
  neutral: Info,
  accent: Info,
  success: CircleCheck,
  warning: TriangleAlert,
  danger: CircleAlert,
};

interface BadgeProps {
  tone?: Tone;
  /** Marks a state, as opposed to a category. */
  dot?: boolean;
  icon?: IconNode;
  children: ComponentChildren;
}

export function Badge({ tone = "neutral", dot, icon, children }: BadgeProps) {
  return (
    <span class="badge" data-tone={tone}>
      {dot && <span class="dot" />}
      {icon && <Icon icon={icon} size={12} />}
      <span class="truncate">{children}</span>
    </span>
  );
}

interface BannerProps {
  tone?: Tone;
  title?: ComponentChildren;
  action?: ComponentChildren;
  children?: ComponentChildren;
}

/** A message within a page or dialog. Screen readers announce it. */
export function Banner({ tone = "neutral", title, action, children }: BannerProps) {
  return (
    <div class="banner" data-tone={tone} role={tone === "danger" ? "alert" : "status"}>
      <Icon icon={TONE_ICONS[tone]} />
      <div class="banner-text">
        {title && <strong>{title}</strong>}
        {children && <div>{children}</div>}
      </div>
      {action}
    </div>
  );
}
